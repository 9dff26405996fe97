package merganser

import "strings"

//go:wasmimport merganser:plugin/log@1.0.0 write
func write(level uint32, message string)

// Log writes a line that `merganser plugin logs` shows.
func Log(level Level, message string) { write(uint32(level), strings.ToValidUTF8(message, "\uFFFD")) }
