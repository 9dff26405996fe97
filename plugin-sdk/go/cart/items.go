package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// items maps the name of an item to its quantity.
type items map[string]quantity

type quantity uint32

// UnmarshalJSON accepts only digits. encoding/json alone would read null as 0.
func (q *quantity) UnmarshalJSON(text []byte) error {
	number, err := strconv.ParseUint(string(text), 10, 32)
	if err != nil {
		return errors.New("a quantity is a whole number from 0 to 4294967295")
	}
	*q = quantity(number)
	return nil
}

func parse(value []byte) (items, error) {
	var cart items
	if err := json.Unmarshal(value, &cart); err != nil {
		return nil, fmt.Errorf("not a cart: %w", err)
	}
	if cart == nil {
		return nil, errors.New("not a cart: null")
	}
	// encoding/json replaces what is not Unicode with U+FFFD, which would turn different names into one.
	if !utf8.Valid(value) || hasLoneSurrogate(value) {
		return nil, errors.New("not a cart: a name is not valid Unicode")
	}
	return cart, nil
}

// hasLoneSurrogate reports whether valid JSON has an escape for half a character.
func hasLoneSurrogate(text []byte) bool {
	unit := func(escape []byte) rune {
		if !bytes.HasPrefix(escape, []byte(`\u`)) {
			return 0
		}
		number, _ := strconv.ParseUint(string(escape[2:6]), 16, 16)
		return rune(number)
	}
	for at := bytes.IndexByte(text, '\\'); at >= 0; at = bytes.IndexByte(text, '\\') {
		if first := unit(text[at:]); utf16.IsSurrogate(first) {
			at += 6
			if utf16.DecodeRune(first, unit(text[at:])) == utf8.RuneError {
				return true
			}
		}
		text = text[at+2:]
	}
	return false
}

// separators undoes the escapes that encoding/json adds for JavaScript. The first pair skips escaped backslashes.
var separators = strings.NewReplacer(`\\`, `\\`, `\u2028`, "\u2028", `\u2029`, "\u2029")

// encode returns compact JSON with sorted names, so that equal carts have equal bytes.
func (cart items) encode() []byte {
	var text strings.Builder
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(cart); err != nil {
		panic(err)
	}
	return []byte(separators.Replace(strings.TrimSuffix(text.String(), "\n")))
}

// encoding/json fills its caches on first use. Here that happens once, when the plugin is built, instead of in
// every call.
func init() {
	cart, _ := parse([]byte(`{"milk":1,"tea":2}`))
	cart.encode()
}
