// A shopping cart in which removed items stay removed. A cart is a JSON map from item to quantity:
// {"milk":2,"tea":1}.
//
// When two clients change a cart concurrently, the store calls this plugin with both versions and with the cart that
// they started from. The merged cart has the changes of both.
package main

import (
	"errors"
	"maps"
	"merganser"
	"merganser/threeway"
	"slices"
)

// Cart is the plugin.
type Cart struct{}

func init() { threeway.Export(Cart{}) }

// main does not run. The node calls the methods of Cart.
func main() {}

// Describe names the plugin.
func (Cart) Describe() merganser.Description {
	return merganser.Description{Name: "{{name}}", Version: "0.1.0", Summary: "Merges the changes to a shopping cart"}
}

// Merge takes each item from the side that changed it. If both did, the larger quantity wins, and a change beats a
// removal.
func (Cart) Merge(_ merganser.Key, base merganser.Base, left, right merganser.Sibling) merganser.Verdict {
	old, baseErr := parseOrEmpty(base.Value, base.Kind == merganser.BaseValue)
	ours, leftErr := parseOrEmpty(left.Value, !left.Deleted)
	theirs, rightErr := parseOrEmpty(right.Value, !right.Deleted)
	if err := errors.Join(baseErr, leftErr, rightErr); err != nil {
		// Validate rejects such values. If one was stored anyway, keep both siblings.
		return merganser.Unresolved(err.Error())
	}
	merged := items{}
	for _, side := range []items{ours, theirs} {
		for name, now := range side {
			before, existed := old[name]
			if !existed || now != before {
				merged[name] = max(now, merged[name])
			}
		}
	}
	// An item that nobody changed stays, unless somebody removed it.
	for name, before := range old {
		_, changed := merged[name]
		_, inOurs := ours[name]
		_, inTheirs := theirs[name]
		if !changed && inOurs && inTheirs {
			merged[name] = before
		}
	}
	report := overlaps(old, ours, theirs)
	if base.Kind == merganser.BaseLost {
		// Without the base, a removed item returns, and nobody can tell which. "" means the whole cart.
		report.Discarded = slices.Insert(report.Discarded, 0, "")
	}
	report.Submit()
	return merganser.KeepAs(merged.encode(), "application/json")
}

// overlaps tells the writer about each item that both sides changed.
func overlaps(old, ours, theirs items) threeway.Report {
	var report threeway.Report
	all := maps.Clone(old)
	maps.Copy(all, ours)
	for name := range all {
		if isSame(name, ours, old) || isSame(name, theirs, old) {
			continue
		}
		if isSame(name, ours, theirs) {
			report.Coincided = append(report.Coincided, name)
		} else {
			report.Discarded = append(report.Discarded, name)
		}
	}
	slices.Sort(report.Discarded)
	slices.Sort(report.Coincided)
	return report
}

// isSame reports whether two carts have the same quantity of an item, or both lack it.
func isSame(name string, a, b items) bool {
	one, inA := a[name]
	other, inB := b[name]
	return inA == inB && one == other
}

func parseOrEmpty(value []byte, exists bool) (items, error) {
	if !exists {
		return items{}, nil
	}
	return parse(value)
}

// Validate keeps what is not a cart out of the keyspace.
func (Cart) Validate(_ merganser.Key, value []byte) error {
	_, err := parse(value)
	return err
}

// Generate makes the carts on which `merganser plugin check` tests the laws.
func (Cart) Generate(seed []byte) []byte {
	cart := items{}
	for i, name := range []string{"milk", "tea", "eggs", "bread"} {
		if i < len(seed) && seed[i]%4 != 0 {
			cart[name] = quantity(seed[i] % 4)
		}
	}
	return cart.encode()
}
