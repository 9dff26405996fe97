// Package threeway exports a merge that sees the common ancestor of two siblings.
package threeway

import (
	"merganser"
	"merganser/internal/abi"
)

// Plugin is a plugin of the world three-way.
type Plugin interface {
	merganser.Plugin
	// Merge merges two siblings. The result must not depend on which one is left. A node merges more than two
	// one after the other, and passes each result on as left.
	Merge(key merganser.Key, base merganser.Base, left, right merganser.Sibling) merganser.Verdict
}

var exported Plugin

// Export makes plugin the program's plugin. Call it in an init function.
func Export(plugin Plugin) { exported, abi.Plugin = plugin, plugin }
