// Package history records client operations during fault injection, and checks each key's
// history for linearizability with porcupine.
//
// A failed operation has an unknown outcome: it may take effect at any later time, or never.
// It therefore stays pending until the end of the history, its client ID is retired, and every
// written value is unique. A definite rejection, such as deleting a missing key, is an
// ordinary result.
package history

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/anishathalye/porcupine"
)

// Verb is what an operation does to its key.
type Verb string

// Verbs.
const (
	Read   Verb = "read"
	Write  Verb = "write"
	Delete Verb = "delete" // fails for a missing key if Op.Strict is set
	Swap   Verb = "swap"   // compare-and-swap against Op.Expect
)

// Op is one operation.
type Op struct {
	Key    string
	Verb   Verb
	Value  string // value to write
	Expect string // expected old value, for Swap
	Strict bool   // deleting a missing key is an error
}

// Result is the response that a client received. If the outcome is unknown, only Unknown is set.
type Result struct {
	Value   string // value read; "" if the key is absent
	Absent  bool   // a strict delete found no key, or a swap found another value
	Unknown bool
}

// pending is the return time of an operation whose outcome is unknown, and which may still take effect.
const pending = math.MaxInt64

// Recorder records a history. It may be used concurrently.
type Recorder struct {
	clock atomic.Int64 // logical clock that orders calls and responses
	next  atomic.Int64 // counter for client IDs and unique values

	mu      sync.Mutex // guards what follows
	ops     []porcupine.Operation
	unknown int
}

// Process is one sequential client.
type Process struct {
	r  *Recorder
	id int64
}

// Process makes a client.
func (r *Recorder) Process() *Process { return &Process{r: r, id: r.next.Add(1)} }

// Do records one operation.
func (p *Process) Do(op Op, do func() Result) Result {
	call := p.r.clock.Add(1)
	res := do()
	end := p.r.clock.Add(1)
	record := porcupine.Operation{ClientId: int(p.id), Input: op, Call: call, Output: res, Return: end}

	p.r.mu.Lock()
	defer p.r.mu.Unlock()
	if res.Unknown {
		p.r.unknown++
		if op.Verb != Read { // a read that failed did nothing
			record.Return = pending
			p.r.ops = append(p.r.ops, record)
		}
		p.id = p.r.next.Add(1) // a client can have only one operation in progress, so continue as a new one
		return res
	}
	p.r.ops = append(p.r.ops, record)
	return res
}

// Created records the creation of a key whose name is assigned by the server. Failed creations
// are only counted, since their key is unknown.
func (p *Process) Created(create func() (key, value string, ok bool)) {
	call := p.r.clock.Add(1)
	key, value, ok := create()
	end := p.r.clock.Add(1)

	p.r.mu.Lock()
	defer p.r.mu.Unlock()
	if !ok {
		p.r.unknown++
		p.id = p.r.next.Add(1)
		return
	}
	p.r.ops = append(p.r.ops, porcupine.Operation{
		ClientId: int(p.id),
		Input:    Op{Key: key, Verb: Write, Value: value},
		Call:     call,
		Output:   Result{},
		Return:   end,
	})
}

// Verdict is what the check found.
type Verdict struct {
	Operations, Unknown, Keys int
	Illegal                   []string // keys whose history is not linearizable
	Undecided                 []string // keys whose check timed out
	Took                      time.Duration
}

// String summarizes the verdict in one line.
func (v Verdict) String() string {
	return fmt.Sprintf("%d operations on %d keys, %d of unknown outcome: %d illegal histories, %d undecided, in %s",
		v.Operations, v.Keys, v.Unknown, len(v.Illegal), len(v.Undecided), v.Took.Round(time.Millisecond))
}

// Check checks the history so far for linearizability. limit is the timeout per key.
func (r *Recorder) Check(limit time.Duration) Verdict {
	r.mu.Lock()
	ops := slices.Clone(r.ops)
	v := Verdict{Operations: len(ops), Unknown: r.unknown}
	r.mu.Unlock()

	began := time.Now()
	byKey := map[string][]porcupine.Operation{}
	for _, o := range ops {
		key := o.Input.(Op).Key
		byKey[key] = append(byKey[key], o)
	}
	v.Keys = len(byKey)

	for key, ops := range byKey {
		switch porcupine.CheckOperationsTimeout(register, ops, limit) {
		case porcupine.Illegal:
			v.Illegal = append(v.Illegal, key)
		case porcupine.Unknown:
			v.Undecided = append(v.Undecided, key)
		}
	}
	slices.Sort(v.Illegal)
	v.Took = time.Since(began)
	return v
}

// Of formats the history of a key for debugging.
func (r *Recorder) Of(key string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	var lines strings.Builder
	for _, o := range r.ops {
		if op := o.Input.(Op); op.Key == key {
			until := fmt.Sprint(o.Return)
			if o.Return == pending {
				until = "?"
			}
			fmt.Fprintf(&lines, "%d-%s client %d: %s\n", o.Call, until, o.ClientId, register.DescribeOperation(op, o.Output))
		}
	}
	return lines.String()
}

// step applies op to a key whose value is before, where "" means absent. It reports whether a client
// could have received res, and returns the key's new value.
func step(before string, op Op, res Result) (possible bool, after string) {
	switch op.Verb {
	case Read:
		return res.Value == before, before

	case Write:
		return true, op.Value

	case Swap:
		matches := before == op.Expect
		rejected := res.Absent
		if matches && !rejected {
			return true, op.Value
		}
		rightlyRejected := rejected && !matches
		return rightlyRejected || res.Unknown, before

	default: // Delete
		// Only a strict delete reports whether the key existed.
		if op.Strict && !res.Unknown {
			wasAbsent := before == ""
			return res.Absent == wasAbsent, ""
		}
		return true, ""
	}
}

// register models a key as a register that holds a value or is empty.
var register = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, output any) (bool, any) {
		return step(state.(string), input.(Op), output.(Result))
	},
	Equal: func(a, b any) bool { return a == b },
	DescribeOperation: func(input, output any) string {
		op, res := input.(Op), output.(Result)
		switch {
		case res.Unknown:
			return fmt.Sprintf("%s(%s) -> ?", op.Verb, op.Value)
		case op.Verb == Read:
			return fmt.Sprintf("read -> %q", res.Value)
		case res.Absent:
			return fmt.Sprintf("%s -> it is not there", op.Verb)
		}
		return fmt.Sprintf("%s(%s)", op.Verb, op.Value)
	},
}
