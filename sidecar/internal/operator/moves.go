package operator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"ringside/internal/each"
	"ringside/ring"
	"ringside/shard"
	"ringside/shard/catalog"
	"ringside/shard/keyspace"
	"ringside/shard/mover"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/tables"
	"ringside/sidecar/topology"
)

// request translates an operator's request into the mover's, by the latest topology. For a request by load, the
// caller adds that.
func (s *Shards) request(ctx context.Context, want admin.MoveRequest) (mover.Request, error) {
	if err := s.requireShards(); err != nil {
		return mover.Request{}, err
	}
	var open []catalog.Part // read before the topology, so that no override published in between is missed
	if want.Key != "" {
		if err := s.checkShardKey(want.Key); err != nil {
			return mover.Request{}, err
		}
		journal, err := s.feed.Catalog().Get(ctx)
		if err == nil {
			open, err = journal.OpenParts(ctx)
		}
		if err != nil {
			return mover.Request{}, err
		}
	}
	s.feed.Refresh(ctx)
	if err := s.requireNoTableChange(); err != nil {
		return mover.Request{}, err
	}
	if want.Key != "" && want.To != "" {
		if err := checkOverrideLimit(s.topology.Current(), open, want.Key); err != nil {
			return mover.Request{}, err
		}
	}
	if want.To == "" {
		return mover.Request{Key: want.Key, Rate: want.Rate}, nil
	}
	if s.topology.Current().ShardIndex(want.To) < 0 {
		return mover.Request{}, &topology.Refusal{Unknown: true, Reason: fmt.Sprintf("there is no shard %s", want.To)}
	}
	if want.Key != "" {
		return mover.Request{Key: want.Key, To: want.To, Rate: want.Rate}, nil
	}
	vnodes, err := mover.Vnodes(want.First, want.Last)
	if err != nil {
		return mover.Request{}, &admin.BadChangeError{Reason: err.Error()}
	}
	return mover.Request{To: want.To, Vnodes: vnodes, Rate: want.Rate}, nil
}

// checkOverrideLimit refuses an override that would exceed topology.MaxOverrides, counting those of the open parts. A
// part that the shards have committed but no topology can take would never end, and would block its shards' views for
// ever.
func checkOverrideLimit(t *topology.Topology, open []catalog.Part, key string) error {
	keys := map[string]bool{}
	for _, o := range t.Overrides {
		keys[o.ShardKey] = true
	}
	for _, p := range open {
		if p.Key != "" && !p.Clear {
			keys[p.Key] = true
		}
	}
	if n := len(keys); !keys[key] && n >= topology.MaxOverrides {
		return &topology.Refusal{Reason: fmt.Sprintf(
			"there are %d overrides, those included that are being set, and may be no more: place whole vnodes instead", n)}
	}
	return nil
}

// checkShardKey refuses a value that is not a shard key of any keyspace.
func (s *Shards) checkShardKey(key string) error {
	for _, table := range s.topology.Current().Tables() {
		if table.Kind == topology.ShardedTable && len(tables.KeyspacesOf(s.keyspaces, table.Name, table.Visible)) == 0 {
			if utf8.ValidString(key) && !strings.ContainsRune(key, 0) {
				return nil // no pattern says what its keys look like
			}
		}
	}
	all := s.keyspaces.Keyspaces()
	if len(all) == 0 {
		return &topology.Refusal{Reason: "no keyspace has a table: there are no shard keys"}
	}
	if slices.ContainsFunc(all, func(ks *keyspace.Keyspace) bool { return ks.IsShardKey([]byte(key)) }) {
		return nil
	}
	return &admin.BadChangeError{Reason: fmt.Sprintf(
		"%s is no shard key: no keyspace's shard_by field can have that value", shard.QuoteKey(key))}
}

func (s *Shards) plan(ctx context.Context, want admin.MoveRequest) (admin.MovePlan, error) {
	request, err := s.request(ctx, want)
	if err != nil {
		return admin.MovePlan{}, err
	}
	t, load := s.survey(ctx)
	if want.ByLoad {
		if request.Load, request.Fixed, err = loadToPlanBy(t, load); err != nil {
			return admin.MovePlan{}, err
		}
	}
	p, err := s.mover.Plan(ctx, request)
	if err != nil {
		return admin.MovePlan{}, &topology.Refusal{Reason: err.Error()}
	}
	if len(p.Parts) > 0 {
		p.Refused = each.AppendNew(p.Refused, s.unequalRoles(ctx, want)...)
	}
	out := admin.MovePlan{
		Parts: len(p.Parts), Seconds: p.Took.Seconds(), Refused: p.Refused, Notes: p.Notes,
		Shards: plannedShards(t, load, p.Parts), Load: admin.NewLoadSurvey(load.Sidecars, load.Silent, load.Seconds),
	}
	if note := s.undoesBalancer(ctx, want); note != "" && len(p.Parts) > 0 {
		out.Notes = append(out.Notes, note)
	}
	for _, part := range p.Parts {
		at := slices.IndexFunc(out.Flows, func(f admin.MoveFlow) bool { return f.From == part.From && f.To == part.To })
		if at < 0 {
			at = len(out.Flows)
			out.Flows = append(out.Flows, admin.MoveFlow{From: part.From, To: part.To})
		}
		f := &out.Flows[at]
		for _, v := range part.Vnodes {
			f.Load += load.Rate(load.Vnodes[v])
		}
		f.Vnodes, f.Rows, f.Bytes = f.Vnodes+len(part.Vnodes), f.Rows+part.Rows, f.Bytes+part.Bytes
		out.Vnodes, out.Rows, out.Bytes = out.Vnodes+len(part.Vnodes), out.Rows+part.Rows, out.Bytes+part.Bytes
	}
	return out, nil
}

func (s *Shards) start(ctx context.Context, want admin.MoveRequest) (admin.MoveStarted, error) {
	request, err := s.request(ctx, want)
	if err != nil {
		return admin.MoveStarted{}, err
	}
	warning := s.undoesBalancer(ctx, want)
	if want.ByLoad {
		t, load := s.survey(ctx)
		if request.Load, request.Fixed, err = loadToPlanBy(t, load); err != nil {
			return admin.MoveStarted{}, err
		}
		if len(load.Silent) > 0 {
			warning = admin.NewLoadSurvey(load.Sidecars, load.Silent, load.Seconds).String()
		}
	}
	if reasons := s.unequalRoles(ctx, want); len(reasons) > 0 {
		return admin.MoveStarted{}, &topology.Refusal{Reason: "the move was not begun: " + strings.Join(reasons, "; ")}
	}
	id, p, err := s.mover.Start(ctx, request)
	refused, isRefused := errors.AsType[*mover.RefusedError](err)
	switch {
	case isRefused:
		return admin.MoveStarted{}, &topology.Refusal{Reason: "the move was not begun: " + refused.Error()}
	case errors.Is(err, catalog.ErrConflict) && want.Key != "":
		return admin.MoveStarted{}, &topology.Refusal{Reason: fmt.Sprintf(
			"vnode %d, that of shard key %s, is being moved already, or a key of it is: wait until that is done, or cancel it",
			ring.NewHasher().Vnode([]byte(want.Key)), shard.QuoteKey(want.Key))}
	case errors.Is(err, mover.ErrNothing):
		return admin.MoveStarted{}, &topology.Refusal{Reason: "there is nothing to move: the shards have what was asked for"}
	case errors.Is(err, catalog.ErrConflict):
		return admin.MoveStarted{}, &topology.Refusal{
			Reason: "some of the vnodes are being moved already: wait until that is done, or cancel it",
		}
	case err != nil && p.Parts == nil:
		return admin.MoveStarted{}, &topology.Refusal{Reason: err.Error()}
	case err != nil:
		return admin.MoveStarted{}, err
	}
	if err := s.yieldToTableChange(ctx, id); err != nil {
		return admin.MoveStarted{}, err
	}
	out := admin.MoveStarted{ID: id, Parts: len(p.Parts), Warning: warning}
	for _, part := range p.Parts {
		out.Vnodes += len(part.Vnodes)
		out.Rows += part.Rows
	}
	return out, nil
}

func (s *Shards) cancel(ctx context.Context, id int64) error {
	if err := s.requireShards(); err != nil {
		return err
	}
	journal, err := s.feed.Catalog().Get(ctx)
	if err != nil {
		return err
	}
	found, open, err := journal.CancelMove(ctx, id)
	switch {
	case err != nil:
		return err
	case !found:
		return &topology.Refusal{Unknown: true, Reason: fmt.Sprintf("there is no move %d", id)}
	case !open:
		return &topology.Refusal{Reason: fmt.Sprintf("move %d has ended already", id)}
	}
	s.mover.Wake()
	return nil
}

// movesShown is the number of recent moves whose parts are listed.
const movesShown = 5

func (s *Shards) moves(ctx context.Context, id int64) ([]admin.MovePart, error) {
	if s.mover == nil {
		return nil, nil
	}
	journal, err := s.feed.Catalog().Get(ctx)
	if err != nil {
		return nil, err
	}
	parts, err := journal.Parts(ctx, movesShown, id)
	s.mover.Explain(parts)
	if !s.feed.Polls() && slices.ContainsFunc(parts, func(p catalog.Part) bool { return !p.State.Ended() }) {
		s.mover.Wake()
	}
	out := make([]admin.MovePart, len(parts))
	for i, p := range parts {
		out[i] = admin.MovePart{
			ShardKey: p.Key, Clear: p.Clear, Move: p.Move, Part: p.ID, From: p.From, To: p.To, Vnodes: p.Count,
			State: string(p.State), Cancel: p.Cancel, Step: p.Step, Why: p.Why,
			Rows: p.Rows, Bytes: p.Bytes, Copied: p.Copied, Sent: p.Sent, Changes: p.Changes,
			Deleted: p.Deleted, Rate: p.Rate, ETA: -1, Attempts: p.Attempts,
			Blocked: float64(p.Blocked.Microseconds()) / 1000,
		}
		if out[i].ETA = -1; p.Rate > 0 && p.State == catalog.PartRunning {
			out[i].ETA = max(0, float64(p.Rows-p.Copied)/p.Rate)
		}
		if !p.Started.IsZero() {
			end := p.Ended
			if end.IsZero() {
				end = time.Now()
			}
			out[i].Seconds = max(0, end.Sub(p.Started).Seconds())
		}
	}
	return out, err
}

func (s *Shards) verify(ctx context.Context) (admin.MoveVerification, error) {
	if err := s.requireShards(); err != nil {
		return admin.MoveVerification{}, err
	}
	s.feed.Refresh(ctx)
	v := s.mover.Verify(ctx)
	out := admin.MoveVerification{Epoch: v.Epoch, Faults: v.Faults}
	for _, sh := range v.Shards {
		out.Shards = append(out.Shards, admin.ShardVerified{
			Name: sh.Name, Vnodes: sh.Vnodes, Overrides: sh.Keys, Moving: sh.Moving, Rows: sh.Rows, Astray: sh.Astray,
		})
	}
	return out, nil
}
