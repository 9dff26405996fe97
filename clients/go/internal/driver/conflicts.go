package main

import (
	"context"
	"iter"
	"os"

	"merganser.example/merganser"
	pb "merganser.example/merganser/merganserv1"
)

func performOnConflicts(ctx context.Context, conflicts merganser.Conflicts, key string, c *command, out object) (err error) {
	switch c.Op {
	case "conflicts":
		out["sort_keys"], err = collect(conflicts.List(ctx), func(open *pb.OpenConflict) []blob { return []blob{blob(open.SortKey)} })
	case "conflict_log":
		out["ids"], err = collect(conflicts.Log(ctx, key), func(entry *pb.ConflictEntry) []blob { return []blob{blob(entry.Id)} })
	case "explain", "resolve":
		explained, err := conflicts.Explain(ctx, key, nil)
		if out["values"] = contentsOf(explained.GetVersions()); err != nil || c.Op == "explain" {
			return err
		}
		request := &pb.ResolveRequest{Context: explained.Context, Choice: &pb.ResolveRequest_Delete{Delete: true}}
		if c.Pick != nil {
			request.Choice = &pb.ResolveRequest_Pick{Pick: explained.Versions[*c.Pick].Dots[0]}
		} else if c.Value != "" {
			request.Choice = &pb.ResolveRequest_Value{Value: []byte(c.Value)}
		}
		_, err = conflicts.Resolve(ctx, key, request)
		return err
	case "undo":
		entry, err := conflicts.Entry(ctx, c.ID, nil)
		if err != nil {
			return err
		}
		request := &pb.UndoRequest{Id: entry.Id, Force: c.Force}
		if out["values"] = contentsOf(entry.Inputs); c.Pick != nil {
			request.Input = entry.Inputs[*c.Pick].Dots[0]
		}
		_, err = conflicts.Undo(ctx, request)
		return err
	case "dry_run":
		request := &pb.DryRunRequest{Candidate: &pb.DryRunRequest_Plugin{Plugin: c.Name}}
		if c.File != "" {
			module, err := os.ReadFile(c.File)
			if err != nil {
				return err
			}
			request.Candidate = &pb.DryRunRequest_Module{Module: module}
		}
		out["values"], err = collect(conflicts.DryRun(ctx, request), func(page *pb.DryRunReply) (values []blob) {
			for _, finding := range page.Findings {
				values = append(values, blob(finding.GetAfter().GetContent().GetValue()))
			}
			return values
		})
	}
	return err
}

func contentsOf(versions []*pb.KeyVersion) []blob {
	values := []blob{}
	for _, version := range versions {
		values = append(values, blob(version.GetContent().GetValue()))
	}
	return values
}

func collect[T any](items iter.Seq2[T, error], describe func(T) []blob) ([]blob, error) {
	all := []blob{}
	for item, err := range items {
		if err != nil {
			return nil, err
		}
		all = append(all, describe(item)...)
	}
	return all, nil
}
