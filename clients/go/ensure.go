package merganser

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"maps"
	"slices"
	"strings"

	pb "merganser.example/merganser/merganserv1"
)

var policyKinds = map[string]string{"three-way": "resolver", "replicated-type": "lattice"}

// EnsureKeyspace is like [Client.CreateKeyspace], but returns an existing keyspace if it has all the settings that are
// not zero. Otherwise it fails with [ErrAlreadyExists], and names those that differ.
func (c *Client) EnsureKeyspace(ctx context.Context, name string, settings *KeyspaceSettings) (*pb.Keyspace, error) {
	keyspace, err := c.CreateKeyspace(ctx, name, settings)
	if !errors.Is(err, ErrAlreadyExists) {
		return keyspace, err
	}
	if keyspace, err = c.describeKeyspace(ctx, name); err != nil {
		return nil, err
	}
	if different := differentSettings(settings, keyspace); len(different) > 0 {
		return nil, errorf(ErrAlreadyExists, "keyspace %s already exists with other settings: %s", name, strings.Join(different, ", "))
	}
	return c.waitUntilPrepared(ctx, keyspace), nil
}

func differentSettings(wanted *KeyspaceSettings, existing *pb.Keyspace) (names []string) {
	actual := existing.GetSettings()
	for field, value := range wanted.ProtoReflect().Range {
		var isSame bool
		switch field.Name() {
		case "policy":
			isSame = hasPolicy(existing, wanted.GetPolicy())
		case "copies":
			isSame = maps.Equal(copiesOf(wanted), copiesOf(actual))
		default:
			isSame = value.Equal(actual.ProtoReflect().Get(field))
		}
		if !isSame {
			names = append(names, string(field.Name()))
		}
	}
	slices.Sort(names)
	return names
}

func copiesOf(settings *KeyspaceSettings) map[string]uint32 {
	copies := map[string]uint32{}
	for _, each := range settings.GetCopies() {
		copies[each.GetDatacenter()] = each.GetN()
	}
	if len(copies) == 0 {
		copies["default"] = settings.GetN()
	}
	return copies
}

func hasPolicy(existing *pb.Keyspace, policy string) bool {
	kind, name := splitPolicy(policy)
	actualKind, actualName := splitPolicy(existing.GetSettings().GetPolicy())
	if kind != "" && cmp.Or(policyKinds[kind], kind) != actualKind {
		return false
	}
	return name == actualName || strings.HasPrefix(hex.EncodeToString(existing.GetPluginHash()), name)
}

func splitPolicy(policy string) (kind, name string) {
	kind, name, hasKind := strings.Cut(strings.ToLower(policy), ":")
	if !hasKind {
		kind, name = "", kind
	}
	return strings.TrimSpace(kind), strings.TrimSpace(name)
}
