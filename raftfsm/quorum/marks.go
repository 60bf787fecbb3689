package quorum

// This file tracks a high-water mark for each peer: the newest Raft term, log entry and vote that it
// is known to have stored. A peer that restarts with less has been rolled back; see rollback.go.
//
// Marks come from the peer's Raft RPCs. The leader also logs them periodically, in a Marks entry, so
// that they reach the other voters and survive a restart.

import (
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// mark is a peer's known progress, which is the minimum that its store must hold.
type mark struct {
	term       uint64 // highest term that the peer was seen in
	ackTerm    uint64 // term in which the peer stored the entry at index ack
	ack        uint64
	voteTerm   uint64 // last term in which the peer voted for this host
	rolledBack bool   // the peer's response to this leader showed that it lost acknowledged entries
}

func (m *mark) recordTerm(term uint64) { m.term = max(m.term, term) }

// recordAck records that the peer held the log up to index in a term. Index 0 proves only the term.
func (m *mark) recordAck(term, index uint64) {
	m.recordTerm(term)
	if index != 0 && m.behind(term, index) {
		m.ackTerm = term
		m.ack = index
	}
}

// behind reports whether the peer's last acknowledgment precedes the given one.
func (m *mark) behind(term, index uint64) bool {
	if m.ackTerm != term {
		return m.ackTerm < term
	}
	return m.ack < index
}

func (m *mark) recordVote(term uint64) {
	m.recordTerm(term)
	m.voteTerm = max(m.voteTerm, term)
}

// describeShortfall describes how s falls short of the mark, or returns "".
func (m *mark) describeShortfall(s Standing) string {
	switch {
	case s.Term < m.term:
		return fmt.Sprintf("it had reached Raft term %d, but its store is at term %d", m.term, s.Term)
	case s.Term == m.ackTerm && s.Index < m.ack:
		return fmt.Sprintf("it had acknowledged log entry %d in term %d, but its store ends at entry %d", m.ack, m.ackTerm, s.Index)
	case s.Term == m.voteTerm && s.Vote < m.voteTerm:
		return fmt.Sprintf("it had voted in term %d, but its store has no record of the vote", m.voteTerm)
	}
	return ""
}

// marks tracks the known progress of each peer.
type marks struct {
	mu   sync.Mutex // guards rows
	rows map[fleet.NodeID]*mark
}

// update calls change with a peer's mark, under the lock. It creates the mark if necessary.
func (m *marks) update(id fleet.NodeID, change func(*mark)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.rows == nil {
		m.rows = map[fleet.NodeID]*mark{}
	}
	if m.rows[id] == nil {
		m.rows[id] = &mark{}
	}
	change(m.rows[id])
}

// of returns a copy of a peer's mark, which is zero if nothing is known.
func (m *marks) of(id fleet.NodeID) mark {
	m.mu.Lock()
	defer m.mu.Unlock()
	if row := m.rows[id]; row != nil {
		return *row
	}
	return mark{}
}

// keep deletes the marks of all hosts except ids.
func (m *marks) keep(ids []fleet.NodeID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.rows, func(id fleet.NodeID, _ *mark) bool { return !slices.Contains(ids, id) })
}

// readMarksFromLog returns the marks from the newest Marks entry in the log.
func readMarksFromLog(logs raft.LogStore) (map[fleet.NodeID]*mark, error) {
	newest, err := newestMarks(logs)
	if err != nil {
		return nil, err
	}

	rows := map[fleet.NodeID]*mark{}
	for _, m := range newest {
		row := &mark{}
		row.recordAck(m.Term, m.Index)
		rows[m.Node] = row
	}
	return rows, nil
}

// newestMarks searches the log backward for a Marks entry. It returns nil if there is none.
func newestMarks(logs raft.LogStore) ([]fleet.VoterMark, error) {
	first, err := logs.FirstIndex()
	if err != nil {
		return nil, err
	}
	last, err := logs.LastIndex()
	if err != nil {
		return nil, err
	}

	for i := last; i >= max(first, 1); i-- {
		var l raft.Log
		if err := logs.GetLog(i, &l); err != nil {
			if isNotFound(err) {
				break // superseded by a snapshot from the leader
			}
			return nil, err
		}

		// Check the kind, which is the second byte, to avoid decoding the whole log.
		isMarks := l.Type == raft.LogCommand && len(l.Data) > 2 && l.Data[1] == byte(entry.KindMarks)
		if !isMarks {
			continue
		}
		if body, err := entry.Decode(l.Data); err == nil {
			return body.(*entry.Marks).Marks, nil
		}
	}
	return nil, nil
}

// RolledBack returns the voters whose responses to this leader showed that they lost
// acknowledged entries. They do not count toward the quorum.
func (q *Quorum) RolledBack() []fleet.NodeID {
	q.marks.mu.Lock()
	defer q.marks.mu.Unlock()
	var ids []fleet.NodeID
	for id, m := range q.marks.rows {
		if m.rolledBack {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// Marks returns the log progress of all voters, including this host, which must be the leader.
func (q *Quorum) Marks() ([]fleet.VoterMark, error) {
	voters, _, err := q.voters()
	if err != nil {
		return nil, err
	}

	var all []fleet.VoterMark
	for _, id := range voters {
		m := q.marks.of(id)
		row := fleet.VoterMark{Node: id, Term: m.ackTerm, Index: m.ack}
		if id == q.cfg.Self {
			row.Term = q.raft.CurrentTerm()
			row.Index = q.raft.LastIndex()
		}
		if row.Index == 0 { // nothing is known to be stored
			row.Term = 0
		}
		all = append(all, row)
	}
	return all, nil
}
