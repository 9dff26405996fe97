// Package application is the code of docs/how-to/write-an-application.md.
package application

import (
	"context"
	"encoding/json"
	"errors"

	"merganser.example/merganser"
)

func createKeyspaces(ctx context.Context, db *merganser.Client) error {
	for name, policy := range map[string]string{"shop-carts": "json-merge", "shop-sales": "pn-counter"} {
		if _, err := db.EnsureKeyspace(ctx, name, &merganser.KeyspaceSettings{Policy: policy}); err != nil {
			return err
		}
	}
	return nil
}

// Cart holds the quantity of each item.
type Cart map[string]int

func addItem(ctx context.Context, db *merganser.Client, user, item string) error {
	document := merganser.DocumentAt[Cart](db.Keyspace("shop-carts"), user).
		OnConflict(func(siblings []Cart) (Cart, error) { return unite(siblings), nil })
	return document.Update(ctx, func(cart *Cart) error {
		if *cart == nil {
			*cart = Cart{}
		}
		(*cart)[item]++
		return nil
	})
}

func unite(siblings []Cart) Cart {
	united := Cart{}
	for _, cart := range siblings {
		for item, quantity := range cart {
			united[item] = max(united[item], quantity)
		}
	}
	return united
}

func countSale(ctx context.Context, db *merganser.Client, item string) error {
	return db.Keyspace("shop-sales").Counter(item).Add(ctx, 1)
}

func confirm(ctx context.Context, err error) error {
	if uncertain, ok := errors.AsType[*merganser.UncertainError](err); ok {
		// The write may have used up the deadline of ctx. Without one, the client's timeout applies.
		_, err = uncertain.Retry(context.WithoutCancel(ctx))
	}
	return err
}

func watchCart(ctx context.Context, db *merganser.Client, user string, show func(Cart)) error {
	var siblings []Cart
	for event, err := range db.Keyspace("shop-carts").Watch(ctx, user, nil) {
		if err != nil {
			return err
		}
		switch event.Type {
		case merganser.EventChanged:
			siblings = make([]Cart, len(event.Entry.Values()))
			for i, value := range event.Entry.Values() {
				if err := json.Unmarshal(value, &siblings[i]); err != nil {
					return err
				}
			}
		case merganser.EventReset, merganser.EventRemoved:
			siblings = nil
		case merganser.EventSynced:
			show(unite(siblings))
		}
	}
	return nil
}
