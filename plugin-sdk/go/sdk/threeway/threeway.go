// Package threeway exports a merge that sees the common ancestor of two siblings.
package threeway

import (
	"merganser"
	"merganser/internal/abi"
	"sync/atomic"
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

// Report names the places where both sides changed the value. The empty path is the whole value.
type Report struct {
	// Discarded lists where one side's change is not in the result.
	Discarded []string
	// Coincided lists where both sides made the same change, and the result has it once.
	Coincided []string
}

var submitted atomic.Pointer[Report]

// Submit makes r the report of the running merge. Call it in every Merge, also with two empty lists: without a
// report, the node cannot tell whether a change was lost.
func (r Report) Submit() { submitted.Store(&r) }

// TakeReport removes and returns the last report, or nil if there is none. A native test calls it after a merge.
func TakeReport() *Report { return submitted.Swap(nil) }
