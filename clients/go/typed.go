package merganser

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"

	pb "merganser.example/merganser/merganserv1"
)

// replicated is one key of a built-in replicated type.
type replicated struct {
	keyspace *Keyspace
	key      string
}

func (r replicated) apply(ctx context.Context, operation []byte) error {
	_, err := r.keyspace.Apply(ctx, r.key, operation)
	return err
}

// applyJSON applies the operation {verb: argument}. texts are the names in it, which JSON can hold only as UTF-8.
func (r replicated) applyJSON(ctx context.Context, verb string, argument any, texts ...string) error {
	for _, text := range texts {
		if !utf8.ValidString(text) {
			return errorf(ErrInvalidArgument, "%q is not UTF-8", text)
		}
	}
	operation, err := encodeJSON(map[string]any{verb: argument})
	if err != nil {
		return err
	}
	return r.apply(ctx, operation)
}

// query decodes the result of a query into target, which a missing key leaves unchanged.
func (r replicated) query(ctx context.Context, path string, target any) error {
	result, err := r.keyspace.Query(ctx, r.key, []byte(path))
	if errors.Is(err, ErrNotFound) {
		return nil
	} else if err != nil {
		return err
	}
	return decodeJSON(result, target)
}

// Counter is a key in a keyspace with the policy lattice:pn-counter.
type Counter struct{ replicated }

// Counter returns the counter at key.
func (k *Keyspace) Counter(key string) Counter { return Counter{replicated{k, key}} }

// Add adds amount, which may be negative.
func (c Counter) Add(ctx context.Context, amount int64) error {
	return c.apply(ctx, fmt.Appendf(nil, "%+d", amount))
}

// AddAndGet is like [Counter.Add], and returns the total right after it. A retry's total may include later changes.
func (c Counter) AddAndGet(ctx context.Context, amount int64) (total int64, err error) {
	written, err := c.keyspace.WithQuery(nil).Apply(ctx, c.key, fmt.Appendf(nil, "%+d", amount))
	switch {
	case err != nil:
		return 0, err
	case written.GetAnswer() == nil:
		return 0, protocolError("the amount was added, but the reply has no total")
	case written.GetAnswer().GetState() != pb.State_STATE_FOUND:
		return 0, nil // Only a retry can find that the counter has expired since.
	}
	err = decodeJSON(written.GetAnswer().GetResult(), &total)
	return total, err
}

// Reset takes back the additions made so far. Concurrent ones survive.
func (c Counter) Reset(ctx context.Context) error { return c.apply(ctx, []byte("reset")) }

// Value returns the total, which is 0 for a missing key.
func (c Counter) Value(ctx context.Context) (total int64, err error) {
	err = c.query(ctx, "", &total)
	return total, err
}

// Set is a key in a keyspace with the policy lattice:or-set. An addition survives a concurrent removal.
type Set struct{ replicated }

// Set returns the set at key.
func (k *Keyspace) Set(key string) Set { return Set{replicated{k, key}} }

// Add adds members.
func (s Set) Add(ctx context.Context, members ...string) error { return s.change(ctx, "add", members) }

// Remove removes members.
func (s Set) Remove(ctx context.Context, members ...string) error {
	return s.change(ctx, "remove", members)
}

func (s Set) change(ctx context.Context, verb string, members []string) error {
	if len(members) == 0 {
		return nil
	}
	return s.applyJSON(ctx, verb, members, members...)
}

// Clear removes all members.
func (s Set) Clear(ctx context.Context) error { return s.applyJSON(ctx, "clear", true) }

// Members returns the sorted members. A missing key has none.
func (s Set) Members(ctx context.Context) (members []string, err error) {
	err = s.query(ctx, "", &members)
	return members, err
}

// Has reports whether member is in the set.
func (s Set) Has(ctx context.Context, member string) (has bool, err error) {
	err = s.query(ctx, "has/"+member, &has)
	return has, err
}

// Map is a key in a keyspace with the policy lattice:lww-map. Its fields hold JSON values. Of concurrent writes to a
// field, the latest wins.
type Map struct{ replicated }

// Map returns the map at key.
func (k *Keyspace) Map(key string) Map { return Map{replicated{k, key}} }

// Set sets a field to the JSON encoding of value.
func (m Map) Set(ctx context.Context, field string, value any) error {
	return m.applyJSON(ctx, "set", map[string]any{field: value}, field)
}

// Remove removes a field.
func (m Map) Remove(ctx context.Context, field string) error {
	return m.applyJSON(ctx, "remove", field, field)
}

// Clear removes all fields.
func (m Map) Clear(ctx context.Context) error { return m.applyJSON(ctx, "clear", true) }

// Decode decodes the whole map into target, a pointer to a struct or map. A missing key leaves it unchanged.
func (m Map) Decode(ctx context.Context, target any) error { return m.query(ctx, "", target) }

// encodeJSON leaves <, > and & unescaped, so that an unchanged string is written as it was read.
func encodeJSON(value any) ([]byte, error) {
	var buffer bytes.Buffer
	encoder := json.NewEncoder(&buffer)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		return nil, wrap(ErrInvalidValue, err)
	}
	return bytes.TrimSuffix(buffer.Bytes(), []byte("\n")), nil
}

// decodeJSON decodes untyped numbers as json.Number, so that writing them back loses no digits.
func decodeJSON(text []byte, target any) error {
	decoder := json.NewDecoder(bytes.NewReader(bytes.TrimPrefix(text, []byte("\ufeff"))))
	decoder.UseNumber()
	if err := decoder.Decode(target); err != nil {
		return wrap(ErrInvalidValue, err)
	}
	if _, err := decoder.Token(); err != io.EOF {
		return errorf(ErrInvalidValue, "text follows the JSON value")
	}
	return nil
}
