// Package resolver exports a function of all siblings of a key.
package resolver

import (
	"merganser"
	"merganser/internal/abi"
)

// Plugin is a plugin of the world resolver.
type Plugin interface {
	merganser.Plugin
	// Resolve merges two or more siblings. They are ordered by dot, and equal values appear once.
	Resolve(key merganser.Key, siblings []merganser.Sibling) merganser.Verdict
}

var exported Plugin

// Export makes plugin the program's plugin. Call it in an init function.
func Export(plugin Plugin) { exported, abi.Plugin = plugin, plugin }
