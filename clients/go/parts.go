package merganser

// A JSON text as a tree, in which each value has the Go type that it is encoded from.

import (
	"cmp"
	"encoding/json"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// identifiers are the fields by which an edited object is recognized, as in json-merge.
var identifiers = []string{"id", "key", "name"}

// part is a value in a document: as it is stored, or as the caller's type encodes it before or after an edit.
type part struct {
	text     string       // empty for a stored member that the encoding lacks
	goType   reflect.Type // nil if the caller's type does not say
	hasCodec bool         // whether its type or an enclosing one decodes or encodes itself
	parent   *part
	name     string // in an object
	rawName  string // the same as it is written
	index    int    // in an array
	children []*part
	members  map[string]*part

	// These describe a part before the edit.
	stored    *part // the part itself if nothing else is stored for it
	loss      loss
	isAdded   bool  // whether it is a member that only decoding has added
	isOpaque  bool  // whether it has a loss that cannot be traced to the parts within it
	successor *part // what the edit has made of it

	valueCount, keptCount int // how many values a changed object had, and how many of them its successor has

	origins []*part // what a part after the edit was before, in each sibling that had it
}

// parse returns the tree of a valid JSON text.
func parse(text string, goType reflect.Type) *part {
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	since := func(start int64) string { return strings.TrimLeft(text[start:decoder.InputOffset()], " \t\r\n,:") }
	var read func(p *part) *part
	read = func(p *part) *part {
		p.stored, p.hasCodec = p, p.parent != nil && p.parent.hasCodec || hasCodec(p.goType)
		start := decoder.InputOffset()
		token, _ := decoder.Token()
		if token == json.Delim('{') {
			p.members = map[string]*part{}
		}
		if _, isContainer := token.(json.Delim); isContainer {
			for decoder.More() {
				child := &part{parent: p, index: len(p.children), goType: elementType(p.goType)}
				if p.isObject() {
					nameStart := decoder.InputOffset()
					name, _ := decoder.Token()
					child.name, child.rawName = name.(string), since(nameStart)
					_, declared := field(p.goType, child.name)
					child.goType = pointee(declared)
					p.members[child.name] = child
				}
				p.children = append(p.children, read(child))
			}
			_, _ = decoder.Token() // the closing bracket
		}
		p.text = since(start)
		return p
	}
	return read(&part{goType: pointee(goType)})
}

func (p *part) isObject() bool { return p.members != nil }
func (p *part) isArray() bool  { return strings.HasPrefix(p.text, "[") }
func (p *part) isScalar() bool { return !p.isObject() && !p.isArray() }

// isEmpty reports whether the part is null, or an object or array with nothing in it.
func (p *part) isEmpty() bool {
	return p.text == "null" || !p.isScalar() && len(p.children) == 0
}

// isBlank reports whether the part holds only zeros, as if it had never been set.
func (p *part) isBlank() bool {
	if p.isObject() {
		return !slices.ContainsFunc(p.children, func(member *part) bool { return !member.isBlank() })
	}
	return slices.Contains([]string{"", "null", "false", "0", `""`, "[]", `"0001-01-01T00:00:00Z"`}, p.text)
}

// standsForNull reports whether the part is what its type makes of a stored null, or of another empty value.
func (p *part) standsForNull() bool {
	return p.loss.hidden != "" && p.stored.isEmpty()
}

// visit calls do for the part and all within it.
func (p *part) visit(do func(*part)) {
	do(p)
	for _, child := range p.children {
		child.visit(do)
	}
}

// step returns the last segment of the part's JSON Pointer.
func (p *part) step() string {
	if p.parent.isObject() {
		return "/" + strings.NewReplacer("~", "~0", "/", "~1").Replace(p.stored.name)
	}
	return "/" + strconv.Itoa(p.stored.index)
}

func (p *part) path() string {
	if p.parent == nil {
		return ""
	}
	return p.parent.path() + p.step()
}

// identifier returns the text of an identifying member, or "" if the object stores none or an empty one.
func (p *part) identifier(name string) string {
	for _, member := range p.children {
		if strings.EqualFold(member.name, name) && member.isScalar() && !member.isEmpty() && !member.isAdded && member.text != `""` {
			return member.text
		}
	}
	return ""
}

// identifies reports whether an identifier's text tells an object from others. A 0 may be a field that was never set.
func identifies(text string) bool {
	return text != "" && text != "0"
}

func hasCodec(t reflect.Type) bool {
	return t != nil && (reflect.PointerTo(t).Implements(reflect.TypeFor[json.Unmarshaler]()) ||
		reflect.PointerTo(t).Implements(reflect.TypeFor[json.Marshaler]()))
}

// elementType returns the type of the elements of a JSON array, or nil if the array's type does not say.
func elementType(array reflect.Type) reflect.Type {
	if array != nil && (array.Kind() == reflect.Slice || array.Kind() == reflect.Array) {
		return pointee(array.Elem())
	}
	return nil
}

// field returns the name under which a member of a JSON object is encoded, and its declared type if the object's type says.
func field(object reflect.Type, name string) (string, reflect.Type) {
	if object != nil && object.Kind() == reflect.Map {
		return name, object.Elem()
	}
	foundName, found := name, reflect.Type(nil)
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
			case tag == "-" || !field.IsExported() && !(field.Anonymous && inner.Kind() == reflect.Struct):
			case own == name:
				return own, field.Type
			case found == nil && strings.EqualFold(own, name):
				foundName, found = own, field.Type
			}
		}
	}
	return foundName, found
}

func pointee(t reflect.Type) reflect.Type {
	for t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t
}
