package audit

// Every voter derives the audit trail from the Raft log. But some activities, such as a read or a
// denied request, cause no log entry, and only one voter sees them. That voter records each as a note:
//
//  1. Add puts the note in a queue, which is kept both in memory and in a file.
//  2. run sends the queue to the leader in batches, and the leader commits each as a log entry.
//  3. dropCommitted removes the batch from the queue.
//
// A flood of requests must not fill the log or the disk. So notes over a rate limit are merged into
// aggregates: single notes with a count, which are queued periodically. If the queue is full anyway,
// notes are dropped, and a later one reports how many.

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/quota"
	"fleet/node/lib/sleep"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const (
	notesFile  = "notes"
	maxWaiting = 8 << 20   // bytes of notes that wait for a quorum
	maxBatch   = 200 << 10 // bytes of notes in one entry

	notePause = 100 * time.Millisecond // after each batch
	noteRetry = time.Second            // in addition, after a failed batch

	// Above noteRate, identical activities of one operator are counted and written as one line,
	// every countEvery.
	countEvery    = 30 * time.Second
	maxCounted    = 5000           // with this many aggregates, new ones no longer distinguish targets
	maxAggregates = 2 * maxCounted // with this many, activities that need a new one are dropped

	maxRateKeys = 4096 // keys that the rate limiter tracks
)

var noteRate = quota.Rate{PerSecond: 1, Burst: 200}

// Notes adds activities that only this voter observed to the trail. They are queued in a file
// until committed, so they survive a restart or a loss of quorum.
type Notes struct {
	host Host
	path string
	log  *slog.Logger
	rate *quota.Limiter[string]
	wake chan struct{}

	retries *quota.Limiter[retryKey] // for clients that keep trying after their access has ended

	mu      sync.Mutex // guards the fields below
	waiting []entry.Note
	size    int                      // bytes that the waiting notes take in the file
	last    int64                    // the time of the newest queued note
	lost    int                      // dropped activities that are not yet reported
	counted map[countKey]*entry.Note // aggregates of the notes over the rate limit
	changed chan struct{}            // closed and replaced when notes are committed
}

// A countKey identifies the activities that share one aggregate.
type countKey struct {
	action, outcome, target string
	claimed                 string // the client address that the request claims
	operator                fleet.OperatorName
}

func openNotes(h Host, dir string, log *slog.Logger) *Notes {
	n := &Notes{
		host:    h,
		path:    filepath.Join(dir, notesFile),
		log:     log,
		rate:    quota.New[string](noteRate, maxRateKeys),
		retries: quota.New[retryKey](retryRate, maxRateKeys),
		wake:    make(chan struct{}, 1),
		counted: map[countKey]*entry.Note{},
		changed: make(chan struct{}),
	}

	// Load the notes that were still queued when the agent stopped. Usually there is no file.
	text, _ := os.ReadFile(n.path)
	for line := range bytes.Lines(text) {
		note, ok := parseQueuedNote(line)
		if !ok {
			n.lost++
			continue
		}
		n.waiting = append(n.waiting, truncateNote(note))
		n.size += len(line)
		n.last = max(n.last, note.At)
	}

	if n.lost > 0 {
		n.rewrite()
	}
	return n
}

// parseQueuedNote decodes a line of the queue's file, and reports whether it is valid.
func parseQueuedNote(line []byte) (note entry.Note, ok bool) {
	if err := json.Unmarshal(line, &note); err != nil {
		return note, false
	}
	validTime := 0 < note.At && note.At <= entry.MaxStamp
	isCondition := note.Condition != "" || note.Value != "" // SetConditions does not use the queue
	return note, validTime && !isCondition
}

// truncateNote applies the size limits of an audit line to a note, by encoding it as one and decoding that.
func truncateNote(note entry.Note) entry.Note {
	var r fleet.AuditRecord
	if err := json.Unmarshal(entry.EncodeLine(&fleet.AuditRecord{Activity: note.Activity}), &r); err != nil {
		panic(err) // a line is valid JSON
	}
	note.Activity = r.Activity
	return note
}

// Add records an activity. It neither waits for the log nor fails.
//
// Activities without an operator share one rate limit, and anyone can cause them. Leave
// Operator empty unless it was authenticated.
func (n *Notes) Add(a fleet.Activity) {
	// A client may keep trying after its access has ended. One line a minute is enough for that.
	if key, ok := retryKeyOf(&a); ok {
		if wait := n.retries.Take(key, time.Now()); wait > 0 {
			return
		}
	}

	note := truncateNote(entry.Note{Activity: a, At: n.host.Stamp().UnixNano()})
	rateKey := n.rateKey(a)

	n.mu.Lock()
	defer n.mu.Unlock()
	if a.Kind == fleet.AuditEvent || a.Kind == fleet.AuditSession {
		n.enqueue(note) // these kinds have no rate limit
		return
	}
	if wait := n.rate.Take(rateKey, time.Now()); wait == 0 {
		n.enqueue(note)
		return
	}
	n.aggregate(countKey{action: a.Action, outcome: a.Outcome, operator: a.Operator}, note)
}

// rateKey selects the rate limit for an activity. Temporary credentials share the limit of the
// operator that issued them (Parent). A person's login has its own, so that a flood from one person
// does not cause other people's lines to be aggregated.
func (n *Notes) rateKey(a fleet.Activity) string {
	operator := a.Operator
	if a.Parent != "" && !n.host.Store().IsPerson(a.Operator) {
		operator = a.Parent
	}
	return string(a.Kind) + "/" + string(operator)
}

// aggregate counts a note that is over the rate limit. The caller holds n.mu.
func (n *Notes) aggregate(key countKey, note entry.Note) {
	// The trail should show what was read, so successes get one aggregate per target and client.
	// Denials do not, because a client can make up any number of targets.
	succeeded := key.outcome == fleet.OutcomeSuccess
	if succeeded && len(n.counted) < maxCounted {
		key.target = note.Target
		key.claimed = note.Detail[fleet.DetailClaimedAddress]
	}

	count := max(1, note.Count) // a single activity leaves Count at 0
	total := n.counted[key]
	if total == nil {
		if len(n.counted) >= maxAggregates {
			n.lost += count
			return
		}
		total = &note
		total.Count = 0 // the first note is counted below, like the later ones
		n.counted[key] = total
	}
	total.Count += count
	mergeNote(total, &note)

	// Start a new line when this one is full, so that further hosts are still recorded.
	if succeeded && len(total.Hosts) >= entry.MaxLineHosts {
		delete(n.counted, key)
		n.enqueue(*total)
	}
}

// mergeNote widens the target, addresses and hosts of total to cover note.
func mergeNote(total, note *entry.Note) {
	claimed := commonIP(total.Detail[fleet.DetailClaimedAddress], note.Detail[fleet.DetailClaimedAddress])
	if total.Target != note.Target {
		total.Target = "(several)"
		total.Detail = nil
	}
	total.SetDetail(fleet.DetailClaimedAddress, claimed)
	if total.Address != note.Address {
		total.Address = commonIP(total.Address, note.Address)
	}

	for _, h := range note.Hosts {
		if len(total.Hosts) < entry.MaxLineHosts && !slices.Contains(total.Hosts, h) {
			total.Hosts = append(total.Hosts, h)
		}
	}
}

// commonIP returns the IP address that two addresses share, without a port, or else "(several)".
func commonIP(a, b string) string {
	host := func(address string) string {
		if ip, _, err := net.SplitHostPort(address); err == nil {
			return ip
		}
		return address
	}
	if host(a) != host(b) {
		return "(several)"
	}
	return host(a)
}

func encodeNote(note *entry.Note) []byte {
	text, err := json.Marshal(note)
	if err != nil {
		panic(err) // unreachable: the value has only strings and numbers
	}
	return append(text, '\n')
}

// enqueue adds a note to the queue and its file. The caller holds n.mu.
func (n *Notes) enqueue(note entry.Note) {
	if n.size > maxWaiting {
		n.lost += max(1, note.Count)
		return
	}

	// Times must strictly increase, because Wait uses them as positions in the queue.
	note.At = max(note.At, n.last+1)
	line := encodeNote(&note)
	n.waiting = append(n.waiting, note)
	n.size += len(line)
	n.last = note.At

	if err := n.appendFile(line); err != nil { // Maintainer.Warnings already reports errors on this disk
		n.log.Debug("cannot write an audit note to disk; keeping it in memory", "err", err)
	}

	select {
	case n.wake <- struct{}{}:
	default:
	}
}

func (n *Notes) appendFile(line []byte) error {
	_ = os.Mkdir(filepath.Dir(n.path), 0o700) // OpenFile fails if the directory is still missing
	f, err := os.OpenFile(n.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(line)
	return errors.Join(err, f.Close())
}

// rewrite makes the file hold exactly the waiting notes.
func (n *Notes) rewrite() {
	var text []byte
	for i := range n.waiting {
		text = append(text, encodeNote(&n.waiting[i])...)
	}
	n.size = len(text)

	if err := n.replaceFile(text); err != nil {
		n.log.Debug("cannot rewrite the waiting audit notes", "err", err)
	}
}

func (n *Notes) replaceFile(text []byte) error {
	if len(text) == 0 {
		return remove(n.path)
	}
	if err := os.WriteFile(n.path+".new", text, 0o600); err != nil {
		return err
	}
	return os.Rename(n.path+".new", n.path)
}

// enqueueAggregated queues the aggregated notes for commit, plus a note that reports how many activities
// were dropped.
func (n *Notes) enqueueAggregated() {
	n.mu.Lock()
	defer n.mu.Unlock()

	byTime := func(a, b *entry.Note) int { return cmp.Compare(a.At, b.At) }
	for _, note := range slices.SortedFunc(maps.Values(n.counted), byTime) {
		n.enqueue(*note)
	}
	clear(n.counted)

	if lost := n.lost; lost > 0 && n.size <= maxWaiting {
		n.lost = 0
		n.enqueue(entry.Note{At: n.host.Stamp().UnixNano(), Activity: fleet.Activity{
			Kind: fleet.AuditEvent, Action: fleet.ActionLoseAudit, Outcome: fleet.OutcomeFailed, Count: lost,
		}})
	}
}

// Wait returns when the log has the activities that were added before, or ctx is done. A fleet
// below entry.AuditLevel has no trail yet and cannot commit notes, so Wait then returns at once.
func (n *Notes) Wait(ctx context.Context) {
	if n.host.Store().Features() < entry.AuditLevel {
		return
	}

	n.mu.Lock()
	upTo := n.last
	for len(n.waiting) > 0 && n.waiting[0].At <= upTo && ctx.Err() == nil {
		changed := n.changed
		n.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
		n.mu.Lock()
	}
	n.mu.Unlock()
}

// run commits the waiting notes in batches until ctx is done.
func (n *Notes) run(ctx context.Context) {
	defer n.enqueueAggregated() // saves the aggregated notes in the file, for the next start
	counting := time.NewTicker(countEvery)
	defer counting.Stop()

	for ctx.Err() == nil {
		n.mu.Lock()
		batch := firstBatch(n.waiting)
		n.mu.Unlock()

		var again <-chan time.Time
		if len(batch) > 0 {
			n.commitAndPause(ctx, batch)

			// More notes may be waiting. Continue through the select, so that they do not starve the ticker.
			again = time.After(0)
		}

		select {
		case <-ctx.Done():
		case <-counting.C:
			n.enqueueAggregated()
		case <-n.wake:
		case <-again:
		}
	}
}

// commitAndPause tries once to commit the batch at the front of the queue, and then waits until the
// next attempt is due. A failed batch stays in the queue.
func (n *Notes) commitAndPause(ctx context.Context, batch []entry.Note) {
	if err := n.send(ctx, batch); err != nil {
		n.log.Debug("cannot commit audit notes yet", "err", err)
		sleep.For(ctx, noteRetry)
	} else {
		n.dropCommitted(len(batch))
	}
	sleep.For(ctx, notePause)
}

// dropCommitted removes the first count notes from the queue, once they are committed.
func (n *Notes) dropCommitted(count int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.waiting = slices.Clone(n.waiting[count:])
	n.rewrite()
	close(n.changed)
	n.changed = make(chan struct{})
}

// firstBatch returns the first notes that fit one entry.
func firstBatch(notes []entry.Note) []entry.Note {
	size := 0
	for i := range notes {
		size += len(wire.MustMarshal(&notes[i]))
		if i == entry.MaxNotes || size > maxBatch {
			return notes[:i:i]
		}
	}
	return slices.Clip(notes)
}

func (n *Notes) send(ctx context.Context, notes []entry.Note) error {
	switch leader := n.host.Leader(); {
	case n.host.Store().Features() < entry.AuditLevel:
		return errors.New("the audit trail has not started")
	case leader == "":
		return errors.New("there is no leader")
	case leader == n.host.ID():
		return n.propose(ctx, leader, notes)
	default:
		_, err := rpc.MethodNote.Call(ctx, n.host.QuorumRPC(), rpc.QuorumHost(leader), &rpc.NoteRequest{Notes: notes})
		return err
	}
}

func (n *Notes) propose(ctx context.Context, voter fleet.NodeID, notes []entry.Note) error {
	a, err := n.host.Propose(ctx, &entry.Notes{Stamp: n.host.Stamp().UnixNano(), Voter: voter, Notes: notes})
	if err != nil {
		return err
	}
	return a.Err
}

// SetConditions commits notes with conditions, on the leader. A condition is a named value in the
// replicated state, which an empty Value clears. Notes that would change nothing are skipped, so an
// unchanged fleet writes no log entry.
func (n *Notes) SetConditions(ctx context.Context, notes []entry.Note) error {
	store := n.host.Store().Snapshot()
	if store.Features() < entry.AuditLevel {
		return nil
	}

	changes, omitted := conditionChanges(store, notes)
	for len(changes) > 0 {
		batch := firstBatch(changes)
		if err := n.propose(ctx, n.host.ID(), batch); err != nil {
			return err
		}
		changes = changes[len(batch):]
	}

	if omitted > 0 {
		return fleet.Errorf(fleet.TooLarge, "%d conditions exceed the limit of %d and are not reported", omitted, entry.MaxConditions)
	}
	return nil
}

// conditionChanges returns the notes that add, change or clear a condition. It omits the new
// conditions that would exceed entry.MaxConditions, and returns their number.
func conditionChanges(store *state.Store, notes []entry.Note) (changes []entry.Note, omitted int) {
	room := entry.MaxConditions - store.Audit().Conditions
	added := 0 // new conditions, including those that do not fit
	for _, note := range notes {
		old := store.Condition(note.Condition)
		switch {
		case old == nil && note.Value != "":
			added++
			if added <= room {
				changes = append(changes, truncateNote(note))
			}
		case old != nil && old.Value != note.Value:
			changes = append(changes, truncateNote(note))
		}
	}
	return changes, max(0, added-room)
}
