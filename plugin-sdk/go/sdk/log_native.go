//go:build !wasm

package merganser

import "log"

// Log writes a line that `merganser plugin logs` shows. In a native test, it goes to the standard logger.
func Log(level Level, message string) { log.Printf("level %d: %s", level, message) }
