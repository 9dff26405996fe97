// Package documents tests the updates of documents with the cluster in MERGANSER_NODE, whose certificates are in
// MERGANSER_TLS if it uses TLS. It creates the keyspace go-documents there.
package documents

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log"
	"os"
	"testing"
	"time"

	"google.golang.org/grpc"

	"merganser.example/merganser"
	pb "merganser.example/merganser/merganserv1"
)

var (
	// storing is an ordinary handle.
	storing *merganser.Keyspace
	// rewriting sends only its rewrites to the node, which makes thousands of updates quick and any siblings possible.
	rewriting *merganser.Keyspace
)

func TestMain(m *testing.M) {
	storing, rewriting = connect(), connect(merganser.DialOptions(grpc.WithUnaryInterceptor(keepInMemory)))
	m.Run()
}

func connect(options ...merganser.Option) *merganser.Keyspace {
	ctx, addresses := context.Background(), os.Getenv("MERGANSER_NODE")
	if addresses == "" {
		log.Fatal("these tests need a cluster: set MERGANSER_NODE, and MERGANSER_TLS if it uses TLS")
	}
	if dir := os.Getenv("MERGANSER_TLS"); dir != "" {
		options = append(options, merganser.TLSDir(dir))
	}
	db := must(merganser.Connect(ctx, addresses, append(options, merganser.Timeout(time.Minute))...))
	must(db.EnsureKeyspace(ctx, "go-documents", &merganser.KeyspaceSettings{Policy: "json-merge"}))
	return db.Keyspace("go-documents")
}

// memory holds the siblings of a key. It is the value of its own type in a context.
type memory struct {
	values [][]byte
	puts   [][]byte
}

// keepInMemory answers gets and puts from the memory in their context.
func keepInMemory(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	key, _ := ctx.Value((*memory)(nil)).(*memory)
	switch request := request.(type) {
	case *pb.GetRequest:
		reply := reply.(*pb.GetReply)
		reply.State, reply.Context = pb.State_STATE_FOUND, []byte("read")
		for _, value := range key.values {
			reply.Siblings = append(reply.Siblings, &pb.Sibling{Content: &pb.Sibling_Value{Value: value}})
		}
	case *pb.PutRequest:
		key.values, key.puts = [][]byte{request.GetValue()}, append(key.puts, request.GetValue())
	default:
		return invoke(ctx, method, request, reply, conn, options...)
	}
	return nil
}

// rewrite returns what an update puts first: the edit of one stored value, or the resolution of several.
func rewrite[T any](stored [][]byte, change func([]T) (T, error)) ([]byte, error) {
	key := &memory{values: stored}
	ctx := context.WithValue(context.Background(), (*memory)(nil), key)
	err := merganser.DocumentAt[T](rewriting, "key").OnConflict(change).Update(ctx, func(document *T) (err error) {
		if len(stored) == 1 {
			*document, err = change([]T{*document})
		}
		return err
	})
	if len(key.puts) == 0 {
		return nil, err
	}
	return key.puts[0], err
}

// checkEdit expects a refusal if want is empty.
func checkEdit[T any](t *testing.T, stored string, edit func(*T), want string) {
	t.Helper()
	var edited []byte
	got, err := rewrite([][]byte{[]byte(stored)}, func(documents []T) (T, error) {
		edit(&documents[0])
		edited = encode(&documents[0])
		return documents[0], nil
	})
	if string(got) != want || isRefusal(err) != (want == "") {
		t.Errorf("\nstored  %s\nencoded %s\nedited  %s\ngot     %s (%v)\nwant    %s", stored, encode(new(parse[T]([]byte(stored)))), edited, got, err, want)
	}
}

func isRefusal(err error) bool { return errors.Is(err, merganser.ErrInvalidValue) }

func encode(value any) []byte { return must(json.Marshal(value)) }

func parse[T any](text []byte) (value T) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	return must(value, decoder.Decode(&value))
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
