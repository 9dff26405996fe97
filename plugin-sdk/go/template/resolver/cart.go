// A shopping cart that loses no item. A cart is a JSON map from item to quantity: {"milk":2,"tea":1}.
//
// When two clients change a cart concurrently, the store keeps both versions as siblings and calls this plugin. The
// resolved cart has every item of every version, each with its highest quantity.
package main

import (
	"merganser"
	"merganser/resolver"
	"slices"
)

// Cart is the plugin.
type Cart struct{}

func init() { resolver.Export(Cart{}) }

// main does not run. The node calls the methods of Cart.
func main() {}

// Describe names the plugin.
func (Cart) Describe() merganser.Description {
	return merganser.Description{Name: "{{name}}", Version: "0.1.0", Summary: "Joins concurrent versions of a shopping cart"}
}

// Resolve joins the carts. A change wins over a concurrent delete.
func (Cart) Resolve(_ merganser.Key, siblings []merganser.Sibling) merganser.Verdict {
	siblings = slices.DeleteFunc(siblings, func(sibling merganser.Sibling) bool { return sibling.Deleted })
	switch len(siblings) {
	case 0:
		return merganser.Delete()
	case 1:
		return merganser.Keep(siblings[0].Value)
	}
	all := items{}
	for _, sibling := range siblings {
		cart, err := parse(sibling.Value)
		if err != nil {
			// Validate rejects such values. If one was stored anyway, keep all siblings.
			return merganser.Unresolved(err.Error())
		}
		for name, quantity := range cart {
			all[name] = max(quantity, all[name])
		}
	}
	return merganser.KeepAs(all.encode(), "application/json")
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
		if i < len(seed) {
			cart[name] = quantity(seed[i])
		}
	}
	return cart.encode()
}
