// Package abi connects a plugin to the node, by the canonical ABI of the WebAssembly component model.
package abi

import "merganser"

// Plugin is the implementation that the program exports.
var Plugin merganser.Plugin
