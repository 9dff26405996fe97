// These tests need the program "merganser" on the PATH.
package application

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"os/exec"
	"sync"
	"testing"
	"time"

	"merganser.example/merganser"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func startNode(t *testing.T) (*merganser.Client, string) {
	dev := exec.Command("merganser", "dev", "--temporary", "--json")
	stdin, err := dev.StdinPipe()
	must(t, err) // calls t.Fatal for an error
	stdout, err := dev.StdoutPipe()
	must(t, err)
	must(t, dev.Start())
	t.Cleanup(func() { must(t, errors.Join(stdin.Close(), dev.Wait())) })
	var ready struct {
		Dir, TLS string
		Nodes    []struct{ Client string }
	}
	must(t, json.NewDecoder(stdout).Decode(&ready))
	db, err := merganser.Connect(t.Context(), ready.Nodes[0].Client,
		merganser.TLSDir(ready.TLS), merganser.Timeout(time.Minute))
	must(t, err)
	t.Cleanup(func() { db.Close() })
	must(t, createKeyspaces(t.Context(), db))
	return db, ready.Dir
}

func TestConcurrentWriters(t *testing.T) {
	ctx := t.Context()
	db, _ := startNode(t)
	var writers sync.WaitGroup
	for _, item := range []string{"tea", "tea", "tea", "milk"} {
		writers.Go(func() {
			if err := confirm(ctx, addItem(ctx, db, "ada", item)); err != nil {
				t.Error(err)
			}
		})
	}
	writers.Wait()
	cart, err := merganser.DocumentAt[Cart](db.Keyspace("shop-carts"), "ada").Get(ctx)
	if err != nil || !maps.Equal(cart, Cart{"tea": 3, "milk": 1}) {
		t.Fatal(cart, err)
	}
}

func TestUncertainWrite(t *testing.T) {
	db, dir := startNode(t)
	must(t, countSale(t.Context(), db, "tea"))
	must(t, exec.Command("merganser", "dev", "--dir="+dir, "pause", "a").Run())
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	err := countSale(ctx, db, "tea")
	if !errors.Is(err, merganser.ErrUncertain) {
		t.Fatal(err)
	}
	must(t, exec.Command("merganser", "dev", "--dir="+dir, "resume", "a").Run())
	must(t, confirm(ctx, err))
	if sold, err := db.Keyspace("shop-sales").Counter("tea").Value(t.Context()); err != nil || sold != 2 {
		t.Fatal(sold, err)
	}
}

func TestWatch(t *testing.T) {
	db, _ := startNode(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	must(t, addItem(ctx, db, "ada", "tea"))
	entry, err := db.Keyspace("shop-carts").Get(ctx, "ada")
	must(t, err)
	var shown []Cart
	err = watchCart(ctx, db, "ada", func(cart Cart) {
		if shown = append(shown, cart); len(shown) == 1 {
			_, err := entry.Delete(ctx)
			must(t, err)
		} else if len(cart) == 0 {
			cancel()
		}
	})
	if !errors.Is(err, context.Canceled) || !maps.Equal(shown[0], Cart{"tea": 1}) {
		t.Fatal(shown, err)
	}
}

func TestUnite(t *testing.T) {
	if cart := unite([]Cart{{"tea": 2}, {"tea": 1, "milk": 1}}); !maps.Equal(cart, Cart{"tea": 2, "milk": 1}) {
		t.Fatal(cart)
	}
}
