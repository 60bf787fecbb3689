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
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/quota"
	"fleet/raftfsm/entry"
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

	n.loadQueue()
	return n
}

// loadQueue reads the notes that were still queued when the agent stopped. Corrupt lines count as
// lost, and are removed from the file.
func (n *Notes) loadQueue() {
	text, _ := os.ReadFile(n.path) // usually there is no file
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
}

// RedateQueue dates the queued notes of a stopped voter at most a moment after now, following a reset of
// fleet time. Once a note from the future was committed, all later ones would be taken for repeats.
func RedateQueue(dir string, now time.Time) error {
	n := &Notes{path: filepath.Join(dir, notesFile), log: slog.New(slog.DiscardHandler)}
	n.loadQueue()
	if n.last <= now.UnixNano() {
		return nil
	}

	var text []byte
	for i, note := range n.waiting {
		note.At = now.UnixNano() + int64(i) // strictly increasing
		text = append(text, encodeNote(&note)...)
	}
	return n.replaceFile(text)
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
