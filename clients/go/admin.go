package merganser

import (
	"context"
	"io"
	"slices"
	"time"

	pb "merganser.example/merganser/merganserv1"
)

const (
	// minChangeTimeout allows for compiling a plugin on every node.
	minChangeTimeout     = 30 * time.Second
	uploadChunkBytes     = 256 << 10
	preparedPollInterval = 100 * time.Millisecond
)

// KeyspaceSettings are the replication settings and the conflict policy of a keyspace.
type KeyspaceSettings = pb.KeyspaceSettings

// Copies is the number of replicas in one datacenter, for the field Copies of [KeyspaceSettings].
type Copies = pb.Copies

// CreateKeyspace creates a keyspace, or fails with [ErrAlreadyExists]. Settings with their zero value get
// their defaults.
//
// It waits until the reachable nodes of the client's datacenter have compiled the plugin, because puts are neither
// validated nor merged before that. After a timeout, Prepared lists those that have not.
func (c *Client) CreateKeyspace(ctx context.Context, name string, settings *KeyspaceSettings) (*pb.Keyspace, error) {
	reply, err := administer(ctx, c, changing, func(a attempt) (*pb.KeyspaceReply, *Error) {
		return unary(a, pb.NewKeyspacesClient(a.node.conn).Create, &pb.CreateKeyspaceRequest{Name: name, Settings: settings})
	})
	if err != nil {
		return nil, err
	}
	return c.waitUntilPrepared(ctx, reply.GetKeyspace()), nil
}

// waitUntilPrepared returns no error, because the keyspace exists and its creation must not be reported as failed.
func (c *Client) waitUntilPrepared(ctx context.Context, keyspace *pb.Keyspace) *pb.Keyspace {
	ctx, cancel := withDefaultTimeout(ctx, max(c.timeout, minChangeTimeout))
	defer cancel()
	isCompiling := func(node *pb.TopologyNode) bool {
		return node.GetUp() && slices.Contains(keyspace.GetPrepared().GetWaiting(), node.GetName())
	}
	for len(keyspace.GetPluginHash()) > 0 && len(keyspace.GetPrepared().GetWaiting()) > 0 {
		topology, err := administer(ctx, c, reading, attempt.topology)
		if err != nil || !slices.ContainsFunc(topology.GetNodes(), isCompiling) || !sleep(ctx, preparedPollInterval) {
			break
		}
		latest, err := c.describeKeyspace(ctx, keyspace.GetName())
		if err != nil {
			break
		}
		keyspace = latest
	}
	return keyspace
}

func (c *Client) describeKeyspace(ctx context.Context, name string) (*pb.Keyspace, error) {
	reply, err := administer(ctx, c, reading, func(a attempt) (*pb.KeyspaceReply, *Error) {
		return unary(a, pb.NewKeyspacesClient(a.node.conn).Get, &pb.GetKeyspaceRequest{Name: name})
	})
	return reply.GetKeyspace(), err
}

// ConfigureKeyspace changes the settings that are not zero, and returns those named in reset, such as "ttl_ms",
// to their defaults. It fails with [ErrConflict] if a concurrent change came first.
func (c *Client) ConfigureKeyspace(ctx context.Context, name string, settings *KeyspaceSettings, reset ...string) (*pb.Keyspace, error) {
	reply, err := administer(ctx, c, changing, func(a attempt) (*pb.KeyspaceReply, *Error) {
		return unary(a, pb.NewKeyspacesClient(a.node.conn).Update, &pb.UpdateKeyspaceRequest{Name: name, Settings: settings, Reset_: reset})
	})
	return reply.GetKeyspace(), err
}

// RollbackKeyspace returns a keyspace to its previous policy, with its plugin configuration.
func (c *Client) RollbackKeyspace(ctx context.Context, name string) (*pb.Keyspace, error) {
	return c.rollbackKeyspace(ctx, name, false)
}

// ForceRollbackKeyspace is like RollbackKeyspace, but also returns to a lattice module that cannot read all stored states.
func (c *Client) ForceRollbackKeyspace(ctx context.Context, name string) (*pb.Keyspace, error) {
	return c.rollbackKeyspace(ctx, name, true)
}

func (c *Client) rollbackKeyspace(ctx context.Context, name string, force bool) (*pb.Keyspace, error) {
	reply, err := administer(ctx, c, changing, func(a attempt) (*pb.KeyspaceReply, *Error) {
		return unary(a, pb.NewKeyspacesClient(a.node.conn).Update, &pb.UpdateKeyspaceRequest{Name: name, Rollback: true, ForceLatticeChange: force})
	})
	return reply.GetKeyspace(), err
}

// DropKeyspace drops a keyspace. For the time keep, "merganser keyspace restore" can bring it back.
// It is refused while unreachable members could acknowledge writes by themselves.
func (c *Client) DropKeyspace(ctx context.Context, name string, keep time.Duration) error {
	return c.dropKeyspace(ctx, name, keep, false)
}

// ForceDropKeyspace is like DropKeyspace, even if unreachable members could still acknowledge writes. Those writes
// are deleted with the other keys.
func (c *Client) ForceDropKeyspace(ctx context.Context, name string, keep time.Duration) error {
	return c.dropKeyspace(ctx, name, keep, true)
}

func (c *Client) dropKeyspace(ctx context.Context, name string, keep time.Duration, force bool) error {
	if keep < 0 {
		return errorf(ErrInvalidArgument, "the time to keep the keyspace is negative")
	}
	_, err := administer(ctx, c, changing, func(a attempt) (*pb.KeyspaceReply, *Error) {
		return unary(a, pb.NewKeyspacesClient(a.node.conn).Drop, &pb.DropKeyspaceRequest{Name: name, KeepMs: uint64(keep.Milliseconds()), Force: force})
	})
	return err
}

// Keyspaces lists the keyspaces with their settings.
func (c *Client) Keyspaces(ctx context.Context) ([]*pb.Keyspace, error) {
	reply, err := administer(ctx, c, reading, func(a attempt) (*pb.ListKeyspacesReply, *Error) {
		return unary(a, pb.NewKeyspacesClient(a.node.conn).List, &pb.ListKeyspacesRequest{})
	})
	return reply.GetKeyspaces(), err
}

// Plugins lists the built-in and the uploaded plugins.
func (c *Client) Plugins(ctx context.Context) ([]*pb.Plugin, error) {
	reply, err := administer(ctx, c, reading, func(a attempt) (*pb.ListPluginsReply, *Error) {
		return unary(a, pb.NewPluginsClient(a.node.conn).List, &pb.ListPluginsRequest{})
	})
	return reply.GetPlugins(), err
}

// UploadPlugin uploads a WebAssembly module, which a keyspace's policy can then name. If name is empty, the
// module's own name is used.
func (c *Client) UploadPlugin(ctx context.Context, name string, module []byte) (*pb.Plugin, error) {
	reply, err := administer(ctx, c, changing, func(a attempt) (*pb.UploadReply, *Error) {
		stream, err := pb.NewPluginsClient(a.node.conn).Upload(a.ctx)
		if err != nil {
			return nil, fromStatus(err, false)
		}
		header := &pb.UploadHeader{Name: name, SizeBytes: uint64(len(module))}
		err = stream.Send(&pb.UploadRequest{Part: &pb.UploadRequest_Header{Header: header}})
		for chunk := range slices.Chunk(module, uploadChunkBytes) {
			if err != nil {
				break
			}
			err = stream.Send(&pb.UploadRequest{Part: &pb.UploadRequest_Chunk{Chunk: chunk}})
		}
		// io.EOF means that the node has ended the call, and its reply says why.
		if err != nil && err != io.EOF {
			return nil, fromStatus(err, true)
		}
		reply, err := stream.CloseAndRecv()
		if err != nil {
			return nil, fromStatus(err, true)
		}
		return reply, nil
	})
	return reply.GetPlugin(), err
}

// administer runs an administrative call. A change has no request id, so one attempt may use the whole timeout,
// and it is sent only to a node that has just responded.
func administer[R any](ctx context.Context, c *Client, mode mode, send func(attempt) (*R, *Error)) (*R, error) {
	r := c.newRequest(ctx, mode, "")
	if mode == changing {
		if _, ok := ctx.Deadline(); !ok {
			r.deadline = time.Now().Add(max(c.timeout, minChangeTimeout))
		}
		r.attemptTimeout = time.Until(r.deadline)
	}
	var reply *R
	err := r.run(ctx, func(a attempt) (err *Error) {
		if mode == changing {
			probeCtx, cancel := context.WithTimeout(a.ctx, c.attemptTimeout)
			defer cancel()
			if _, err := (attempt{ctx: probeCtx, node: a.node}).readClock(); err != nil {
				return err
			}
		}
		reply, err = send(a)
		return err
	})
	return reply, err.orNil()
}
