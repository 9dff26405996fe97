package merganser

import (
	"cmp"
	"encoding"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"
)

// shape is what an update must know about a document's type, and cannot see in its encodings.
type shape struct {
	omittedFields  []string // the JSON names of the fields with omitempty or omitzero
	omittedObjects []string // those of them that are structs with omitzero
	hasCodec       bool     // whether a type within it decodes or encodes itself
}

var (
	shapes sync.Map // from reflect.Type to *shape

	// The methods of these types depend on nothing but their own value.
	leafTypes = []reflect.Type{reflect.TypeFor[time.Time](), reflect.TypeFor[json.RawMessage](), reflect.TypeFor[json.Number]()}

	codecs = []reflect.Type{
		reflect.TypeFor[json.Unmarshaler](), reflect.TypeFor[json.Marshaler](),
		reflect.TypeFor[jsonv2.UnmarshalerFrom](), reflect.TypeFor[jsonv2.MarshalerTo](),
	}
)

func shapeOf(t reflect.Type) *shape {
	if known, ok := shapes.Load(t); ok {
		return known.(*shape)
	}
	s := &shape{}
	s.walk(t, map[reflect.Type]bool{})
	shapes.Store(t, s)
	return s
}

func (s *shape) walk(t reflect.Type, seen map[reflect.Type]bool) {
	if seen[t] || slices.Contains(leafTypes, t) {
		return
	}
	seen[t] = true
	s.hasCodec = s.hasCodec || slices.ContainsFunc(codecs, reflect.PointerTo(t).Implements)
	switch t.Kind() {
	case reflect.Map:
		// A decoder of text sees one string, so it matters only for keys, where it can make two names one.
		s.hasCodec = s.hasCodec || reflect.PointerTo(t.Key()).Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
		s.walk(t.Elem(), seen)
	case reflect.Pointer, reflect.Slice, reflect.Array:
		s.walk(t.Elem(), seen)
	case reflect.Struct:
		for field := range t.Fields() {
			if tag := field.Tag.Get("json"); tag != "-" && (field.IsExported() || field.Anonymous) {
				s.addField(field, strings.Split(tag, ","))
				s.walk(field.Type, seen)
			}
		}
	}
}

func (s *shape) addField(field reflect.StructField, tag []string) {
	name, omitsZero := cmp.Or(tag[0], field.Name), slices.Contains(tag[1:], "omitzero")
	if omitsZero || slices.Contains(tag[1:], "omitempty") {
		s.omittedFields = append(s.omittedFields, name)
	}
	if omitsZero && field.Type.Kind() == reflect.Struct && !slices.Contains(leafTypes, field.Type) {
		s.omittedObjects = append(s.omittedObjects, name)
	}
}
