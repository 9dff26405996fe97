package main

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"strconv"
)

// items maps the name of an item to its quantity.
type items map[string]quantity

type quantity uint32

// UnmarshalJSONFrom accepts only digits. The json package alone would read null as 0.
// It reads one token, because reading a whole value recurses, and deep nesting would overflow the stack.
func (q *quantity) UnmarshalJSONFrom(decoder *jsontext.Decoder) error {
	token, err := decoder.ReadToken()
	if err != nil {
		return err
	}
	number, err := strconv.ParseUint(token.String(), 10, 32)
	if err != nil || token.Kind() != jsontext.KindNumber {
		return errors.New("a quantity is a whole number from 0 to 4294967295")
	}
	*q = quantity(number)
	return nil
}

// parse rejects names that are not valid Unicode. Of two equal names, the last counts.
func parse(value []byte) (items, error) {
	var cart items
	if err := json.Unmarshal(value, &cart, jsontext.AllowDuplicateNames(true)); err != nil {
		return nil, fmt.Errorf("not a cart: %w", err)
	}
	if cart == nil {
		return nil, errors.New("not a cart: null")
	}
	return cart, nil
}

// encode returns compact JSON with sorted names, so that equal carts have equal bytes.
func (cart items) encode() []byte {
	text, err := json.Marshal(cart, json.Deterministic(true))
	if err != nil {
		panic(err)
	}
	return text
}

// The json package fills its caches on first use. Here that happens once, when the plugin is built, instead of
// in every call.
func init() {
	cart, _ := parse([]byte(`{"milk":1,"tea":2}`))
	cart.encode()
}
