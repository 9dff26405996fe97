// The code of docs/how-to/choose-policy-and-quorums.md. Create its keyspaces first.
package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"merganser.example/merganser"
)

var db *merganser.Client

func claim(ctx context.Context, name, email string) (bool, error) {
	names := db.Keyspace("names")
	_, err := names.Put(ctx, name, []byte(email), merganser.IfAbsent())
	if !errors.Is(err, merganser.ErrChanged) {
		return err == nil, err
	}
	owner, err := names.Get(ctx, name)
	return err == nil && owner.Found() && string(owner.Values()[0]) == email, err
}

func takeOne(ctx context.Context, item string) (bool, error) {
	for {
		stock, err := db.Keyspace("stock").Get(ctx, item)
		if err != nil || !stock.Found() {
			return false, err
		}
		left, err := strconv.Atoi(string(stock.Values()[0]))
		if err != nil || left == 0 {
			return false, err
		}
		_, err = stock.PutIfUnchanged(ctx, []byte(strconv.Itoa(left-1)))
		if !errors.Is(err, merganser.ErrChanged) {
			return err == nil, err
		}
	}
}

func acquire(ctx context.Context, job, worker string) (*merganser.Lease, error) {
	lease, err := db.Keyspace("leases").TryAcquireLease(ctx, job, worker, 30*time.Second)
	if errors.Is(err, merganser.ErrChanged) {
		return nil, nil
	}
	return lease, err
}

func setQuantity(ctx context.Context, user, item string, quantity int) error {
	patch, err := json.Marshal(map[string]int{item: quantity})
	if err != nil {
		return err
	}
	_, err = db.Keyspace("user-carts").MergePatch(ctx, user, patch, merganser.Basis{})
	return err
}

func refresh(ctx context.Context, token string) (bool, error) {
	for {
		login, err := db.Keyspace("logins").Get(ctx, token)
		if err != nil || !login.Found() {
			return false, err
		}
		_, err = login.PutIfUnchanged(ctx, login.Values()[0])
		if !errors.Is(err, merganser.ErrChanged) {
			return err == nil, err
		}
	}
}

func logOut(ctx context.Context, token string) error {
	_, err := db.Keyspace("logins").Delete(ctx, token, merganser.Blind())
	return err
}

func countView(ctx context.Context, page string) error {
	return db.Keyspace("views").Counter(page).Add(ctx, 1)
}

func isAllowed(ctx context.Context, user string, limit int64) (bool, error) {
	total, err := db.Keyspace("limits").Counter(user).AddAndGet(ctx, 1)
	return err == nil && total <= limit, err
}

func cache(ctx context.Context, page, html string) error {
	_, err := db.Keyspace("pages").Put(ctx, page, []byte(html), merganser.Blind())
	return err
}

func main() {
	ctx := context.Background()
	db = must(merganser.Connect(ctx, cmp.Or(os.Getenv("MERGANSER_NODE"), "localhost:7401"),
		merganser.TLSDir(cmp.Or(os.Getenv("MERGANSER_TLS"), "merganser-data/client"))))
	defer db.Close()

	key := rand.Text() // Each run has its own key in every keyspace.
	fmt.Println("name:", must(claim(ctx, key, "ada@a.example")), must(claim(ctx, key, "bob@b.example")))

	must(db.Keyspace("stock").Put(ctx, key, []byte("1"), merganser.IfAbsent()))
	fmt.Println("stock:", must(takeOne(ctx, key)), must(takeOne(ctx, key)))

	first, second := must(acquire(ctx, key, "ada")), must(acquire(ctx, key, "bob"))
	token := first.Token()
	first.Release()
	third := must(acquire(ctx, key, "bob"))
	fmt.Println("lease:", token != "", second != nil, third.Token() > token)
	third.Release()

	check(setQuantity(ctx, key, "milk", 1))
	check(setQuantity(ctx, key, "tea", 2))
	cart := must(merganser.DocumentAt[map[string]int](db.Keyspace("user-carts"), key).Get(ctx))
	fmt.Println("cart:", cart["milk"], cart["tea"])

	must(db.Keyspace("logins").Put(ctx, key, []byte("ada"), merganser.IfAbsent()))
	before := must(refresh(ctx, key))
	check(logOut(ctx, key))
	fmt.Println("login:", before, must(refresh(ctx, key)))

	check(countView(ctx, key))
	check(countView(ctx, key))
	fmt.Println("counter:", must(db.Keyspace("views").Counter(key).Value(ctx)))

	fmt.Println("limit:", must(isAllowed(ctx, key, 2)), must(isAllowed(ctx, key, 2)), must(isAllowed(ctx, key, 2)))

	check(cache(ctx, key, "<h1>Tea</h1>"))
	fmt.Printf("cache: %s\n", must(db.Keyspace("pages").Get(ctx, key)).Values()[0])
}

func must[T any](result T, err error) T {
	check(err)
	return result
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
