package merganser

// An update encodes a document before and after the edit, and a node applies the difference to the stored text.

import (
	"bytes"
	"context"
	"reflect"

	"google.golang.org/protobuf/proto"

	pb "merganser.example/merganser/merganserv1"
)

const (
	maxRewriteBytes = 8 << 20
	rewriteRemedy   = "give the objects an id, add the missing fields to the type, use json.Number or json.RawMessage there, or send a patch"
)

// rewrite decodes the stored values, and returns the text to store for what change makes of them.
func (d Document[T]) rewrite(ctx context.Context, stored [][]byte, change func([]T) (T, error)) ([]byte, error) {
	documents, sources, isExact := make([]T, len(stored)), make([]*pb.RewriteRequest_Source, len(stored)), true
	for i, value := range stored {
		if err := decodeJSON(value, &documents[i]); err != nil {
			return nil, err
		}
		encoded, err := encodeJSON(&documents[i])
		if err != nil {
			return nil, err
		}
		sources[i] = &pb.RewriteRequest_Source{Stored: value, Encoded: encoded}
		isExact = isExact && bytes.Equal(value, encoded)
	}
	document, err := change(documents)
	if err != nil {
		return nil, err
	}
	edited, err := encodeJSON(&document)
	if err != nil || isExact {
		return edited, err
	}
	shape := shapeOf(reflect.TypeFor[T]())
	result, failure := d.keyspace.rewrite(ctx, d.key, &pb.RewriteRequest{
		Keyspace: d.keyspace.name, Sources: sources, Edited: edited,
		OmittedFields: shape.omittedFields, OmittedObjects: shape.omittedObjects,
	})
	if failure == nil && (shape.hasCodec || len(sources) > 1 || changesLongNumber(sources[0].Encoded, edited)) {
		failure = checkReadsBack[T](result, edited)
	}
	if failure != nil {
		return nil, failure
	}
	return result, nil
}

// rewrite has no effect, so it is sent like a read of the key.
func (k *Keyspace) rewrite(ctx context.Context, key string, message *pb.RewriteRequest) ([]byte, *Error) {
	size := proto.Size(message)
	if err := checkSize("document with its encodings before and after the edit", size, maxRewriteBytes); err != nil {
		return nil, err
	}
	var reply *pb.RewriteReply
	err := k.run(ctx, reading, key, weight{bytes: size}, writeEffect{}, func(a attempt) (err *Error) {
		if reply, err = unary(a, a.node.kv.Rewrite, message); err != nil && err.isUnimplemented {
			err.Message = "the node is too old to update this document; upgrade the cluster first"
		}
		return err
	})
	if err != nil && err.Problem.GetInvalidValue().GetKind() == "ambiguous" {
		err.Message += "; " + rewriteRemedy
	}
	return reply.GetValue(), err
}

// changesLongNumber reports whether an edit may have written so many digits that the node takes them for a copy of a
// rounded number. That number's fraction would not fit an integer field.
func changesLongNumber(before, after []byte) bool {
	const long = 15
	start, end := 0, len(after)
	for start < min(len(before), end) && before[start] == after[start] {
		start++
	}
	for shift := len(before) - end; end > start && end+shift > start && before[end+shift-1] == after[end-1]; {
		end--
	}
	digits := 0
	for _, b := range after[max(start-long, 0):min(end+long, len(after))] {
		if b < '0' || b > '9' {
			digits = 0
		} else if digits++; digits == long {
			return true
		}
	}
	return false
}

// checkReadsBack fails if T reads the result differently from the edited text. A decoder may heed a field that the
// encoding lacks, and that the result has kept.
func checkReadsBack[T any](result, edited []byte) *Error {
	read := recode[T](result)
	if bytes.Equal(read, edited) {
		return nil
	}
	// Decoding may tidy what the edit has written, and an encoder may order its members at random.
	var got, want any
	if decodeJSON(read, &got) == nil && decodeJSON(recode[T](edited), &want) == nil && reflect.DeepEqual(got, want) {
		return nil
	}
	return errorf(ErrInvalidValue, "the type would not read the document as it was edited; %s", rewriteRemedy)
}

// recode returns the encoding of what T makes of a text, or nil if that fails.
func recode[T any](text []byte) []byte {
	var document T
	if decodeJSON(text, &document) != nil {
		return nil
	}
	encoded, _ := encodeJSON(&document)
	return encoded
}
