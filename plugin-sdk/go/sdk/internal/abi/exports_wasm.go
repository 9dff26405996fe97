package abi

import (
	"errors"
	"fmt"
	"merganser"
	"os"
	"path"
	"runtime"
	"runtime/debug"
	"strings"
	"structs"
	"unsafe"
)

// An instance serves one call, so collecting its garbage would only cost fuel.
func init() { debug.SetGCPercent(-1) }

// ReportPanic, when deferred, logs a panic and where it happened, and traps. The node adds the line to the reason
// that it gives for the failure.
func ReportPanic() {
	reason := recover()
	if reason == nil {
		return
	}
	var message strings.Builder
	fmt.Fprint(&message, "panic: ", reason)
	var callers [12]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(2, callers[:])])
	for more := true; more; {
		var frame runtime.Frame
		frame, more = frames.Next()
		if strings.HasPrefix(frame.Function, "merganser/") {
			break
		}
		if !strings.HasPrefix(frame.Function, "runtime.") {
			fmt.Fprintf(&message, ", in %s (%s:%d)", frame.Function, path.Base(frame.File), frame.Line)
		}
	}
	merganser.Log(merganser.Error, message.String())
	os.Exit(2)
}

//go:wasmexport merganser:plugin/plugin@1.0.0#describe
func describe() uint32 {
	defer ReportPanic()
	if Plugin == nil {
		panic("no plugin is exported: call Export in an init function, because main does not run")
	}
	d := Plugin.Describe()
	return pin(unsafe.Pointer(&struct {
		_                      structs.HostLayout
		name, version, summary List
		budget                 uint32
	}{name: lowerString(d.Name), version: lowerString(d.Version), summary: lowerString(d.Summary), budget: d.Budget}))
}

//go:wasmexport merganser:plugin/plugin@1.0.0#validate
func validate(keyspace, keyspaceLength, key, keyLength, config, configLength, value, valueLength uint32) uint32 {
	defer ReportPanic()
	result := &struct {
		_         structs.HostLayout
		isError   bool
		rejection tagged
	}{}
	where := NewKey(keyspace, keyspaceLength, key, keyLength, config, configLength).Lift()
	if err := Plugin.Validate(where, Slice[byte](List{Address: value, Length: valueLength})); err != nil {
		result.isError, result.rejection.list = true, lowerString(err.Error())
		if rejection, ok := errors.AsType[*merganser.Rejection](err); ok {
			result.rejection.tag = uint8(rejection.Kind)
		}
	}
	return pin(unsafe.Pointer(result))
}

//go:wasmexport merganser:plugin/plugin@1.0.0#generate
func generate(seed, seedLength uint32) uint32 {
	defer ReportPanic()
	option := &tagged{}
	if value := Plugin.Generate(Slice[byte](List{Address: seed, Length: seedLength})); value != nil {
		option.tag, option.list = 1, lower(value)
	}
	return pin(unsafe.Pointer(option))
}
