package resolver

import (
	"merganser"
	"merganser/internal/abi"
)

//go:wasmexport merganser:plugin/resolve@1.0.0#resolve
func resolve(keyspace, keyspaceLength, key, keyLength, config, configLength, address, count uint32) uint32 {
	defer abi.ReportPanic()
	siblings := make([]merganser.Sibling, count)
	for i, sibling := range abi.Slice[abi.Sibling](abi.List{Address: address, Length: count}) {
		siblings[i] = sibling.Lift()
	}
	where := abi.NewKey(keyspace, keyspaceLength, key, keyLength, config, configLength).Lift()
	return abi.LowerVerdict(exported.Resolve(where, siblings))
}
