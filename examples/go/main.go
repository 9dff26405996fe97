// This example uses the cluster of "merganser dev", or the one in MERGANSER_NODE and MERGANSER_TLS.
package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"os"

	"merganser.example/merganser"
)

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	db, err := merganser.Connect(ctx, cmp.Or(os.Getenv("MERGANSER_NODE"), "localhost:7401"),
		merganser.TLSDir(cmp.Or(os.Getenv("MERGANSER_TLS"), "merganser-data/client")))
	if err != nil {
		return err
	}
	defer db.Close()
	for name, policy := range map[string]string{"carts": "siblings", "hits": "lattice:pn-counter"} {
		_, err := db.EnsureKeyspace(ctx, name, &merganser.KeyspaceSettings{Policy: policy})
		if err != nil {
			return err
		}
	}

	// Read, modify, write. If writes conflicted, the function gets all their values.
	carts := db.Keyspace("carts")
	_, err = carts.Update(ctx, "grace", func(values [][]byte) ([]byte, error) {
		return bytes.Join(append(values, []byte("milk")), []byte(",")), nil
	})
	if err != nil {
		return err
	}
	for cart, err := range carts.Scan(ctx, merganser.Range{}) {
		if err != nil {
			return err
		}
		fmt.Printf("%q has %q\n", cart.Key, cart.Values())
	}

	// An increment counts once, however often it is retried.
	hits := db.Keyspace("hits").Counter("home")
	err = hits.Add(ctx, 1)
	if uncertain, ok := errors.AsType[*merganser.UncertainError](err); ok {
		_, err = uncertain.Retry(ctx)
	}
	if err != nil {
		return err
	}
	total, err := hits.Value(ctx)
	if err != nil {
		return err
	}
	fmt.Println("hits:", total)
	return nil
}
