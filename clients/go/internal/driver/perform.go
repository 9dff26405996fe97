package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"merganser.example/merganser"
	pb "merganser.example/merganser/merganserv1"
)

type driver struct {
	client    *merganser.Client
	sessions  map[string]*merganser.Keyspace
	entry     *merganser.Entry
	uncertain *merganser.UncertainError
	lease     *merganser.Lease
	nextEvent func() (merganser.Event, error, bool)
	stopWatch func()
	idle      sync.WaitGroup
}

var (
	quorums = map[string]merganser.Quorum{
		"one": merganser.One, "quorum": merganser.Majority, "all": merganser.All,
		"local_one": merganser.LocalOne, "local_quorum": merganser.LocalQuorum, "each_quorum": merganser.EachQuorum,
	}
	bases = map[string]merganser.Basis{"blind": merganser.Blind(), "if_absent": merganser.IfAbsent()}
)

// perform runs a command and adds its results to out.
func (d *driver) perform(ctx context.Context, c *command, out object) (err error) {
	if c.Op == "connect" {
		return d.connect(ctx, c)
	}
	keys, key := d.keyspace(c), merganser.Key(string(c.Key), string(c.SortKey))
	if c.RequestID != nil {
		id, err := hex.DecodeString(*c.RequestID)
		if err != nil {
			return err
		}
		keys = keys.WithRequestID(id)
	}
	if c.AbandonMs != 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Duration(c.AbandonMs)*time.Millisecond)
		defer cancel()
	}
	basis := d.basis(c.Mode)
	var written *merganser.Written
	switch c.Op {
	case "new_request_id":
		out["request_id"] = hex.EncodeToString(d.client.NewRequestID())
	case "get":
		if d.entry, err = keys.Get(ctx, key); err == nil {
			out["values"], out["revision"] = valuesOf(d.entry), revisionOrNil(d.entry.Revision)
		}
	case "value":
		value, err := d.entry.Value()
		out["value"] = blob(value)
		if !errors.Is(err, merganser.ErrNotFound) {
			return err
		}
		out["value"] = nil
	case "put":
		switch c.Mode {
		case "entry":
			written, err = d.entry.Put(ctx, []byte(c.Value))
		case "if_unchanged":
			written, err = d.entry.PutIfUnchanged(ctx, []byte(c.Value))
		default:
			written, err = keys.Put(ctx, key, []byte(c.Value), basis)
		}
	case "delete":
		switch c.Mode {
		case "entry":
			written, err = d.entry.Delete(ctx)
		case "if_unchanged":
			written, err = d.entry.DeleteIfUnchanged(ctx)
		default:
			written, err = keys.Delete(ctx, key, basis)
		}
	case "overlapping_puts":
		out["codes"] = d.overlappingPuts(ctx, c.Values)
	case "patch":
		written, err = keys.Patch(ctx, key, c.JSON, basis)
	case "merge_patch":
		written, err = keys.MergePatch(ctx, key, c.JSON, basis)
	case "document_edit":
		return editDocument(ctx, keys, key, c, out)
	case "update":
		_, err = keys.Update(ctx, key, func(values [][]byte) ([]byte, error) {
			slices.SortFunc(values, bytes.Compare)
			return bytes.Join(append(values, []byte(c.Append)), []byte(",")), nil
		})
	case "apply":
		written, err := keys.Apply(ctx, key, []byte(c.Operation))
		out["missed_read_quorum"] = written.GetMissedReadQuorum()
		if answer := written.GetAnswer(); answer != nil {
			out["result"], out["expires_at_ms"] = blob(answer.GetResult()), answer.GetExpiresAtMs()
		}
		return err
	case "query":
		result, err := keys.Query(ctx, key, []byte(c.Path))
		out["result"] = blob(result)
		return err
	case "retry":
		_, err = d.uncertain.Retry(ctx)
	case "outcome":
		out["applied"], err = d.uncertain.Applied(ctx)
	case "scan":
		out["items"], err = scan(ctx, keys, c)
	case "batch_get":
		out["items"] = batchGet(ctx, keys, c)
	case "batch_write":
		out["items"] = d.batchWrite(ctx, keys, c)
	case "increments":
		out["acknowledged"], out["errors"] = increments(ctx, keys.Counter(key), c)
	case "create_keyspace":
		keyspace, err := d.client.CreateKeyspace(ctx, c.Name, &merganser.KeyspaceSettings{Policy: c.Policy, Copies: c.Copies})
		out["waiting"] = len(keyspace.GetPrepared().GetWaiting())
		out["copies"] = append([]*merganser.Copies{}, keyspace.GetSettings().GetCopies()...)
		return err
	case "ensure_keyspace":
		_, err = d.client.EnsureKeyspace(ctx, c.Name, &merganser.KeyspaceSettings{Policy: c.Policy, TtlMs: new(uint64(*c.TTLMs))})
	case "configure_keyspace":
		keyspace, err := d.client.ConfigureKeyspace(ctx, c.Name, &merganser.KeyspaceSettings{SiblingsMax: c.SiblingsMax})
		out["siblings_max"] = keyspace.GetSettings().GetSiblingsMax()
		return err
	case "attach":
		compaction := pb.Compaction(pb.Compaction_value["COMPACTION_"+strings.ToUpper(c.Compaction)])
		settings := &merganser.KeyspaceSettings{Policy: c.Policy, ConflictLogMs: c.ConflictLogMs, Compaction: compaction}
		_, err = d.client.ConfigureKeyspace(ctx, c.Name, settings)
	case "rollback_keyspace":
		_, err = d.client.RollbackKeyspace(ctx, c.Name)
	case "watch":
		d.watch(keys.Watch(ctx, key, []byte(c.Cursor)))
	case "watch_partition":
		d.watch(keys.WatchPartition(ctx, rangeOf(c), []byte(c.Cursor)))
	case "events":
		out["events"], err = d.events()
	case "changes":
		out["events"], err = changes(ctx, keys, c)
	case "set_change_feed":
		keyspace, err := d.client.ConfigureKeyspace(ctx, c.Name, &merganser.KeyspaceSettings{ChangeFeedMs: c.ChangeFeedMs})
		out["change_feed_ms"] = keyspace.GetSettings().GetChangeFeedMs()
		return err
	case "acquire_lease":
		acquire := keys.TryAcquireLease
		if c.Wait {
			acquire = keys.AcquireLease
		}
		lease, err := acquire(ctx, key, string(c.Value), time.Duration(*c.TTLMs)*time.Millisecond)
		if err != nil {
			return err
		}
		d.lease, out["token"] = lease, lease.Token()
	case "lease_held":
		if c.Wait {
			<-d.lease.Context().Done()
		}
		out["held"] = d.lease.Held()
	case "release_lease":
		d.lease.Release()
	case "idle_watches":
		for range c.Count {
			d.idle.Go(func() { idleWatch(ctx, keys, key) })
		}
	case "conflicts", "explain", "conflict_log", "undo", "resolve", "dry_run":
		return performOnConflicts(ctx, keys.Conflicts(), key, c, out)
	case "upload_plugin":
		module, err := os.ReadFile(c.File)
		if err != nil {
			return err
		}
		plugin, err := d.client.UploadPlugin(ctx, c.Name, module)
		out["hash"] = hex.EncodeToString(plugin.GetHash())
		return err
	default:
		return performTyped(ctx, keys, key, c, out)
	}
	if written != nil {
		merge := written.GetMerge()
		out["siblings"], out["log_entry"], out["duplicate"] = written.GetSiblings(), merge.GetLogEntry(), merge.GetDuplicate()
		out["discarded"] = append([]string{}, merge.GetReport().GetDiscarded()...)
		out["revision"] = revisionOrNil(merganser.RevisionOf(written))
	}
	return err
}

func (d *driver) overlappingPuts(ctx context.Context, values []string) []string {
	codes := make([]string, len(values))
	var calls sync.WaitGroup
	for i, value := range values {
		calls.Go(func() {
			codes[i] = "ok"
			if _, err := d.entry.Put(ctx, []byte(value)); err != nil {
				codes[i] = codeOf(err)
			}
		})
	}
	calls.Wait()
	return codes
}

func revisionOrNil(revision merganser.Revision) any {
	if revision == "" {
		return nil
	}
	return revision
}

func (d *driver) basis(mode string) merganser.Basis {
	switch mode {
	case "context":
		return merganser.Replacing(d.entry.Context)
	case "saved":
		return merganser.Replacing(d.entry.Context).WithBase(d.entry.Base())
	case "empty_context":
		return merganser.Replacing(nil).WithBase(d.entry.Base())
	case "base":
		return merganser.Basis{}.WithBase(d.entry.Base())
	}
	return bases[mode]
}

func editDocument(ctx context.Context, keys *merganser.Keyspace, key string, c *command, out object) error {
	if c.IfUnchanged != nil {
		keys = keys.WithConditionalUpdates(*c.IfUnchanged)
	}
	document := merganser.DocumentAt[object](keys, key).OnMerge(func(merge *merganser.WriteMerge) {
		out["discarded"] = merge.GetReport().GetDiscarded()
	})
	if c.Resolve {
		document = document.OnConflict(func(siblings []object) (object, error) { return object{"siblings": len(siblings)}, nil })
	}
	return document.Update(ctx, func(document *object) error {
		if *document == nil {
			*document = object{}
		}
		fields := *document
		if c.JSON != nil {
			items, _ := fields[c.Field].([]any)
			fields[c.Field] = append(items, c.JSON)
			return nil
		}
		number, _ := fields[c.Field].(json.Number)
		count, err := cmp.Or(number, "0").Int64()
		fields[c.Field] = count + 1
		return err
	})
}

func performTyped(ctx context.Context, keys *merganser.Keyspace, key string, c *command, out object) (err error) {
	switch c.Op {
	case "counter_add":
		return keys.Counter(key).Add(ctx, c.Amount)
	case "counter_add_and_get":
		out["value"], err = keys.Counter(key).AddAndGet(ctx, c.Amount)
		return err
	case "counter_get":
		out["value"], err = keys.Counter(key).Value(ctx)
		return err
	case "set_add":
		return keys.Set(key).Add(ctx, c.Member)
	case "set_remove":
		return keys.Set(key).Remove(ctx, c.Member)
	case "set_members":
		members, err := keys.Set(key).Members(ctx)
		out["members"] = append([]string{}, members...)
		return err
	case "map_set":
		return keys.Map(key).Set(ctx, c.Field, c.JSON)
	case "map_remove":
		return keys.Map(key).Remove(ctx, c.Field)
	case "map_get":
		fields := object{}
		out["json"] = &fields
		return keys.Map(key).Decode(ctx, &fields)
	case "document_set":
		return merganser.DocumentAt[object](keys, key).Update(ctx, func(document *object) error {
			if *document == nil {
				*document = object{}
			}
			(*document)[c.Field] = c.JSON
			return nil
		})
	case "document_get":
		if out["json"], err = merganser.DocumentAt[any](keys, key).Get(ctx); errors.Is(err, merganser.ErrNotFound) {
			return nil
		}
		return err
	}
	return fmt.Errorf("unknown op %q", c.Op)
}

func (d *driver) connect(ctx context.Context, c *command) (err error) {
	if d.client != nil {
		if err := d.client.Close(); err != nil {
			return err
		}
	}
	d.idle.Wait()
	var options []merganser.Option
	addIf := func(given bool, option merganser.Option) {
		if given {
			options = append(options, option)
		}
	}
	addIf(c.TLS != "", merganser.TLSDir(c.TLS))
	if c.LocalDatacenter != nil {
		options = append(options, merganser.LocalDatacenter(*c.LocalDatacenter))
	}
	if c.Pipelined != nil {
		options = append(options, merganser.Pipelined(*c.Pipelined))
	}
	if c.FollowTopology != nil {
		options = append(options, merganser.FollowTopology(*c.FollowTopology))
	}
	addIf(c.Token != "", merganser.Token(c.Token))
	addIf(c.TimeoutMs != 0, merganser.Timeout(time.Duration(c.TimeoutMs)*time.Millisecond))
	addIf(c.AttemptTimeoutMs != 0, merganser.AttemptTimeout(time.Duration(c.AttemptTimeoutMs)*time.Millisecond))
	addIf(c.AttemptsMax != 0, merganser.MaxAttempts(c.AttemptsMax))
	addIf(c.InFlightMax != 0, merganser.MaxInFlight(c.InFlightMax))
	d.sessions = map[string]*merganser.Keyspace{}
	d.client, err = merganser.Connect(ctx, strings.Join(c.Addresses, ","), options...)
	return err
}

func (d *driver) keyspace(c *command) *merganser.Keyspace {
	keys := d.client.Keyspace(c.Keyspace)
	if c.Session {
		if d.sessions[c.Keyspace] == nil {
			d.sessions[c.Keyspace] = keys.WithSession()
		}
		keys = d.sessions[c.Keyspace]
	}
	if c.TTLMs != nil {
		keys = keys.WithTTL(time.Duration(*c.TTLMs) * time.Millisecond)
	}
	if c.Query != nil {
		keys = keys.WithQuery([]byte(*c.Query))
	}
	keys = keys.WithRequireReadQuorum(c.RequireQuorum).WithRenewTTL(c.RenewTTL)
	return keys.WithExtendTTL(c.ExtendTTL).WithRead(quorums[c.Read]).WithWrite(quorums[c.Write]).WithContentType(c.ContentType)
}

func valuesOf(entry *merganser.Entry) []blob {
	values := []blob{}
	for _, value := range entry.Values() {
		values = append(values, blob(value))
	}
	return values
}

func rangeOf(c *command) merganser.Range {
	return merganser.Range{
		Partition: string(c.Key), Prefix: string(c.Prefix), From: string(c.From), To: string(c.To),
		Backwards: c.Backwards, PageLimit: c.PageLimit,
	}
}

func scan(ctx context.Context, keys *merganser.Keyspace, c *command) ([]object, error) {
	items := []object{}
	for entry, err := range keys.Scan(ctx, rangeOf(c)) {
		if err != nil {
			return nil, err
		}
		partition, sort := merganser.SplitKey(entry.Key)
		items = append(items, object{"key": blob(partition), "sort_key": blob(sort), "values": valuesOf(entry)})
	}
	return items, nil
}

func batchGet(ctx context.Context, keys *merganser.Keyspace, c *command) []object {
	var wanted []string
	for _, key := range c.Keys {
		wanted = append(wanted, string(key))
	}
	return itemsOf(keys.BatchGet(ctx, wanted...), func(entry *merganser.Entry) object { return object{"values": valuesOf(entry)} })
}

func (d *driver) batchWrite(ctx context.Context, keys *merganser.Keyspace, c *command) []object {
	batch := keys.Batch()
	for _, item := range c.Items {
		if item.RequestID != nil {
			// The client refuses what a malformed id decodes to.
			id, _ := hex.DecodeString(*item.RequestID)
			batch.WithRequestID(id)
		}
		if item.Operation != "" {
			batch.Apply(string(item.Key), []byte(item.Operation))
		} else {
			batch.Put(string(item.Key), []byte(item.Value), d.basis(cmp.Or(item.Mode, "blind")))
		}
	}
	return itemsOf(batch.Send(ctx), func(*merganser.Written) object { return object{} })
}

func itemsOf[T any](results []merganser.Result[T], describe func(T) object) []object {
	items := make([]object, len(results))
	for i, result := range results {
		if result.Err != nil {
			items[i] = failure(result.Err)
		} else {
			items[i] = describe(result.Value)
		}
	}
	return items
}

func increments(ctx context.Context, counter merganser.Counter, c *command) (acknowledged int, failures map[string]int) {
	results, slots := make([]error, c.Count), make(chan struct{}, c.Concurrency)
	var calls sync.WaitGroup
	for i := range results {
		slots <- struct{}{}
		calls.Go(func() {
			results[i] = counter.Add(ctx, 1)
			<-slots
		})
	}
	calls.Wait()
	failures = map[string]int{}
	for _, err := range results {
		if err == nil {
			acknowledged++
		} else {
			failures[codeOf(err)]++
		}
	}
	return acknowledged, failures
}
