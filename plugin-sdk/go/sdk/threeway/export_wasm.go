package threeway

import (
	"merganser/internal/abi"
	"structs"
	"unsafe"
)

// arguments are too many to be passed as parameters, so the node passes their address.
type arguments struct {
	_           structs.HostLayout
	key         abi.Key
	base        abi.Kept
	left, right abi.Sibling
}

//go:wasmexport merganser:three-way/merge@1.0.0#merge
func merge(address unsafe.Pointer) uint32 {
	defer abi.ReportPanic()
	a := (*arguments)(address)
	return abi.LowerVerdict(exported.Merge(a.key.Lift(), a.base.LiftBase(), a.left.Lift(), a.right.Lift()))
}

//go:wasmexport merganser:report/reporting@1.0.0#take-report
func takeReport() uint32 {
	report := TakeReport()
	if report == nil {
		return abi.LowerReport(false, nil, nil)
	}
	return abi.LowerReport(true, report.Discarded, report.Coincided)
}
