package merganser

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"
)

const (
	// maxUpdateRounds limits how often an update reads the key.
	maxUpdateRounds = 100
	// maxDoublings is how often the longest pause doubles, starting from the duration of a round.
	maxDoublings   = 5
	maxUpdatePause = 2 * time.Second
)

// updateRound is what one round of an update writes.
type updateRound struct {
	value        []byte
	isResolution bool // whether it only replaces siblings, so that the next round has one value to edit
}

// Update reads a key, passes the values of all its siblings to change (none if it is missing), and replaces them
// with the result. An error from change is returned as it is, and nothing is written.
//
// If the key changed in between, it starts again. In a keyspace that merges at write, that happens only if both
// changed the same part of the value; see [Keyspace.WithConditionalUpdates]. After 100 rounds it fails with
// [ErrChanged]. The client's timeout applies to each request, and the deadline of ctx to all together. Like
// [IfUnchanged], it needs a majority of the key's primaries.
//
// If a put has had an unknown effect and a later round fails, even in change, that put is resent with its check.
// Unless it succeeds, the result is an [UncertainError]. After a duplicate, read the key before the next put, because
// the value of an earlier call of change may have been applied.
//
// The value keeps its expiry and its content type, unless the handle sets them.
func (k *Keyspace) Update(ctx context.Context, key string, change func(values [][]byte) ([]byte, error)) (*Written, error) {
	return k.update(ctx, key, "", func(entry *Entry) (updateRound, error) {
		value, err := change(entry.Values())
		return updateRound{value: value}, err
	})
}

func (k *Keyspace) update(ctx context.Context, key, defaultContentType string, decide func(*Entry) (updateRound, error)) (*Written, error) {
	if err := k.refuseRequestID("an update"); err != nil {
		return nil, err
	}
	written, earlier, failure := k.runRounds(ctx, key, defaultContentType, decide)
	if failure == nil || earlier == nil {
		return written, failure
	}
	// The error would say that the update has had no effect, but this put cannot be taken back.
	written, err := earlier.resend(ctx)
	if uncertain, ok := errors.AsType[*UncertainError](err); ok {
		// The failure is not wrapped, because a caller that matches it would assume that nothing was written.
		uncertain.err.Message += "; a later round failed: " + failure.Error()
	}
	return written, err
}

// runRounds also returns the uncertain put that its reruns were to replace, if there is one.
func (k *Keyspace) runRounds(ctx context.Context, key, defaultContentType string, decide func(*Entry) (updateRound, error)) (_ *Written, earlier *UncertainError, failure error) {
	for number := 1; number <= maxUpdateRounds; number++ {
		began := time.Now()
		entry, err := k.Get(ctx, key)
		if err != nil {
			return nil, earlier, err
		}
		next, err := decide(entry)
		if err != nil {
			return nil, earlier, err
		}
		entry.keepMetadata(defaultContentType)
		if next.isResolution {
			failure = errorf(ErrUnresolved, "the key %q still had siblings after %d rounds", key, number)
			if _, err = entry.PutIfUnchanged(ctx, next.value); err == nil {
				continue
			}
			// The caller would take ErrUncertain for the outcome of the edit. The next read settles it.
			if !errors.Is(err, ErrChanged) && !errors.Is(err, ErrUncertain) {
				return nil, earlier, err
			}
		} else {
			basis := entry.basisOfEdit().WithBase(entry.base)
			if earlier != nil {
				basis.rerunOf, basis.mayRerun = earlier.write, true
			}
			written, err := entry.put(ctx, next.value, basis)
			if uncertain, ok := errors.AsType[*UncertainError](err); ok {
				earlier = uncertain
				if last := uncertain.err.last; !basis.mayRerun || last == nil || last.Code != ErrChanged {
					return nil, nil, err
				}
			} else if !errors.Is(err, ErrChanged) {
				return written, earlier, err
			}
			failure = err
		}
		// Rounds collide when they overlap in time, so the pause is a random multiple of their duration.
		longest := min(time.Since(began)<<min(number, maxDoublings), maxUpdatePause)
		if !sleep(ctx, rand.N(longest+1)) {
			break
		}
	}
	return nil, earlier, failure
}

// basisOfEdit returns the basis of an update's put. Overlaps are defined only against a base, so a missing key or
// one with siblings gets a condition instead.
func (e *Entry) basisOfEdit() Basis {
	switch conditional := e.keyspace.conditionalUpdates; {
	case conditional == nil && e.mergesAtWrite && e.base != nil:
		return Basis{context: e.Context, refuseOverlap: true, mayRerun: true}
	case conditional == nil || *conditional:
		basis := IfUnchanged(e.Context)
		basis.mayRerun = e.mergesAtWrite
		return basis
	default:
		return Replacing(e.Context)
	}
}

// keepMetadata gives the next put the entry's expiry and content type, where the handle has none. Siblings combine
// as in a plugin's resolution: the latest expiry holds, and a content type only if they all have it.
func (e *Entry) keepMetadata(defaultContentType string) {
	var types []string
	var expiries []uint64
	for _, sibling := range e.Siblings {
		if isTombstone(sibling) || sibling.GetApart() != "" {
			continue
		}
		types = append(types, sibling.GetContentType())
		expiries = append(expiries, sibling.GetExpiresAtMs())
	}
	commonType := ""
	if len(slices.Compact(types)) == 1 {
		commonType = types[0]
	}
	e.keyspace = e.keyspace.WithContentType(cmp.Or(e.keyspace.contentType, commonType, defaultContentType))
	if e.keyspace.ttlMs != nil || e.keyspace.renewTTL || len(expiries) == 0 {
		return
	}
	if slices.Contains(expiries, 0) {
		e.keyspace = e.keyspace.WithTTL(0)
		return
	}
	e.keyspace.expiresAtMs = new(slices.Max(expiries))
}
