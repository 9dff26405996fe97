package merganser

// Encoding does not show every field of the caller's type, because it may omit the empty ones. The type itself does.

import (
	"cmp"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
)

// isOmitted reports whether a stored member is an empty value of a field that the type has.
func isOmitted(object reflect.Type, name string, value []byte) bool {
	var decoded any
	if memberType(object, name) == nil || json.Unmarshal(value, &decoded) != nil {
		return false
	}
	return slices.ContainsFunc([]any{nil, false, 0.0, "", []any{}, map[string]any{}}, func(empty any) bool {
		return reflect.DeepEqual(decoded, empty)
	})
}

// elementType returns the type of the elements of a JSON array, or nil if the array's type does not say.
func elementType(array reflect.Type) reflect.Type {
	if array = pointee(array); array != nil && (array.Kind() == reflect.Slice || array.Kind() == reflect.Array) {
		return array.Elem()
	}
	return nil
}

// memberType returns the type of a member of a JSON object, or nil if the object's type does not say.
func memberType(object reflect.Type, name string) reflect.Type {
	if object = pointee(object); object != nil && object.Kind() == reflect.Map {
		return object.Elem()
	}
	var found reflect.Type
	// The fields of an embedded struct count as those of the outer one, and a struct may embed a pointer to itself.
	for structs, i := []reflect.Type{object}, 0; i < len(structs); i++ {
		if structs[i] == nil || structs[i].Kind() != reflect.Struct {
			continue
		}
		for field := range structs[i].Fields() {
			tag, inner := field.Tag.Get("json"), pointee(field.Type)
			tagged, _, _ := strings.Cut(tag, ",")
			switch own := cmp.Or(tagged, field.Name); {
			case field.Anonymous && tagged == "" && inner.Kind() == reflect.Struct:
				if !slices.Contains(structs, inner) {
					structs = append(structs, inner)
				}
			case tag == "-" || !field.IsExported():
			case own == name:
				return field.Type
			case found == nil && strings.EqualFold(own, name):
				found = field.Type
			}
		}
	}
	return found
}

func pointee(t reflect.Type) reflect.Type {
	for t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t
}
