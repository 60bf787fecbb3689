package state

import (
	"encoding/binary"
	"fmt"
	"iter"
	"math"
	"slices"
	"strings"

	"fleet/node/fleet"
)

// Shard holds the invocations of 256 consecutive targets of a command; the last shard may be
// shorter. A shard is not stored until one of its rows changes.
//
// When a finished command is archived, its rows leave the state, and its History field is set.
type Shard struct {
	Command fleet.CommandID    `msgpack:"c"`
	N       uint32             `msgpack:"n"` // the first row's Index / fleet.ShardSize
	Rows    []fleet.Invocation `msgpack:"r"`
}

func shardKey(id fleet.CommandID, n uint32) string {
	return string(id) + string(binary.BigEndian.AppendUint32(nil, n))
}

func createdKey(c *fleet.Command) string { return sortableKey(c.Created) + string(c.ID) }

// Command returns the command with this ID, or nil.
func (v View) Command(id fleet.CommandID) *fleet.Command {
	return first[fleet.Command](v, "commands", "id", string(id))
}

// FindCommand is like Command, but returns a NotFound error instead of nil.
func (v View) FindCommand(id fleet.CommandID) (*fleet.Command, error) {
	if c := v.Command(id); c != nil {
		return c, nil
	}
	return nil, CommandNotFound(id)
}

// CommandNotFound returns the error for a command that does not exist, or is hidden.
func CommandNotFound(id fleet.CommandID) error {
	return fleet.CodeErrorf(fleet.NotFound, "InvalidCommandId", "command %.40q not found", string(id)).
		WithHint("list them with: fleet command ls; commands are deleted 30 days after they finish")
}

// AllCommands returns every command, in the order of Commands.
func (v View) AllCommands() []*fleet.Command {
	const noLimit, fromNewest = 0, ""
	return v.Commands(noLimit, fromNewest)
}

// Commands returns up to limit commands, newest first; 0 means no limit. If before is set, it
// returns only older commands, or none if before does not exist.
func (v View) Commands(limit int, before fleet.CommandID) []*fleet.Command {
	from := sortableKey(math.MaxInt64)
	if before != "" {
		c := v.Command(before)
		if c == nil {
			return nil
		}
		from = createdKey(c)
	}

	it, err := v.begin().ReverseLowerBound("commands", "created", from)
	if err != nil {
		panic(fmt.Sprintf("read commands: %v", err))
	}

	var out []*fleet.Command
	for c := range rowsOf[fleet.Command](it) {
		if limit > 0 && len(out) >= limit {
			break
		}
		if c.ID != before {
			out = append(out, c)
		}
	}
	return out
}

// OpenCommands returns the commands with unfinished targets, oldest first.
func (v View) OpenCommands() []*fleet.Command { return all[fleet.Command](v, "commands", "open") }

// Shard returns the rows of one shard, or nil if there is no such shard or the command is
// archived. Targets that have not reported are Pending.
func (v View) Shard(id fleet.CommandID, n uint32) []fleet.Invocation {
	if s := first[Shard](v, "shards", "id", shardKey(id, n)); s != nil {
		return s.Rows
	}

	c := v.Command(id)
	if c == nil || c.History != nil {
		return nil
	}
	begin := uint64(n) * fleet.ShardSize
	if begin >= uint64(len(c.Targets)) {
		return nil
	}

	rows := make([]fleet.Invocation, min(uint64(len(c.Targets))-begin, fleet.ShardSize))
	for i := range rows {
		rows[i] = pendingRow(uint32(begin) + uint32(i))
	}
	return rows
}

// Shards returns the stored shards of all commands.
func (v View) Shards() []*Shard { return all[Shard](v, "shards", "id") }

// Invocation returns the row of one target of a command, or nil.
func (v View) Invocation(id fleet.CommandID, index uint32) *fleet.Invocation {
	if s := first[Shard](v, "shards", "id", shardKey(id, index/fleet.ShardSize)); s != nil {
		if i := index % fleet.ShardSize; int(i) < len(s.Rows) {
			return &s.Rows[i]
		}
		return nil
	}

	if c := v.Command(id); c != nil && c.History == nil && int64(index) < int64(len(c.Targets)) {
		return new(pendingRow(index))
	}
	return nil
}

// pendingRow is the row of a target whose shard is not stored yet.
func pendingRow(index uint32) fleet.Invocation {
	return fleet.Invocation{Index: index, State: fleet.Pending, Code: -1}
}

// Invocations returns a command's rows in target order, or none if it is archived.
func (v View) Invocations(id fleet.CommandID) []fleet.Invocation {
	var rows []fleet.Invocation
	if c := v.Command(id); c != nil && c.History == nil {
		rows = slices.Grow(rows, len(c.Targets))
	}
	for row := range v.EachInvocation(id) {
		rows = append(rows, *row)
	}
	return rows
}

// EachInvocation yields the rows of Invocations without copying them. The caller must not keep or modify them.
func (v View) EachInvocation(id fleet.CommandID) iter.Seq[*fleet.Invocation] {
	return func(yield func(*fleet.Invocation) bool) {
		c := v.Command(id)
		if c == nil || c.History != nil {
			return
		}

		var pending fleet.Invocation // reused for every row of the shards that are not stored
		for begin := 0; begin < len(c.Targets); begin += fleet.ShardSize {
			if s := first[Shard](v, "shards", "id", shardKey(id, uint32(begin/fleet.ShardSize))); s != nil {
				for i := range s.Rows {
					if !yield(&s.Rows[i]) {
						return
					}
				}
				continue
			}

			for i := begin; i < min(begin+fleet.ShardSize, len(c.Targets)); i++ {
				pending = pendingRow(uint32(i))
				if !yield(&pending) {
					return
				}
			}
		}
	}
}

// TargetIndex returns a node's index in a command's targets.
func TargetIndex(c *fleet.Command, node fleet.NodeID) (uint32, bool) {
	i, ok := slices.BinarySearch(c.Targets, node)
	return uint32(i), ok
}

// WatchCommands returns a channel that is closed when any command or invocation changes.
func (v View) WatchCommands() <-chan struct{} { return v.watch("commands") }

// WatchCommand returns a channel that is closed when the command or any of its invocations
// changes, since those update the command's counts. Until the command exists, unrelated
// changes may also close it.
func (v View) WatchCommand(id fleet.CommandID) <-chan struct{} {
	ch, _, err := v.begin().FirstWatch("commands", "id", string(id))
	if err != nil {
		panic(fmt.Sprintf("watch a command: %v", err))
	}
	return ch
}

// PutCommand adds or replaces a command.
func (t *Txn) PutCommand(c *fleet.Command) { t.put("commands", c) }

// DeleteCommand removes a command and its rows.
func (t *Txn) DeleteCommand(c *fleet.Command) {
	t.DeleteRows(c)
	t.remove("commands", c)
}

// DeleteRows removes the rows of a command.
func (t *Txn) DeleteRows(c *fleet.Command) {
	for n := uint32(0); uint64(n)*fleet.ShardSize < uint64(len(c.Targets)); n++ {
		if s := first[Shard](t.View, "shards", "id", shardKey(c.ID, n)); s != nil {
			t.remove("shards", s)
		}
	}
}

// PutShard adds or replaces a shard.
func (t *Txn) PutShard(s *Shard) { t.put("shards", s) }

type content struct {
	digest fleet.Digest
	bytes  []byte
}

// Content returns the content of a document, by its digest, or nil if no command used it.
func (v View) Content(digest fleet.Digest) []byte {
	if c := first[content](v, "contents", "id", string(digest[:])); c != nil {
		return c.bytes
	}
	return nil
}

// Contents returns the contents of all documents that commands used.
func (v View) Contents() [][]byte {
	var out [][]byte
	for _, c := range all[content](v, "contents", "id") {
		out = append(out, c.bytes)
	}
	return out
}

// PutContent stores the content of a document.
func (t *Txn) PutContent(b []byte) { t.put("contents", &content{fleet.Sum(b), b}) }

// DeleteContent removes the content of a document.
func (t *Txn) DeleteContent(digest fleet.Digest) {
	if c := first[content](t.View, "contents", "id", string(digest[:])); c != nil {
		t.remove("contents", c)
	}
}

// Resolve returns the sorted IDs of the nodes that a request names or selects. Named nodes
// must exist and be unique. Selectors are combined with AND, and the values within one with
// OR. Only labels and IDs are matched, never facts that hosts report.
func (v View) Resolve(ids []string, selectors []fleet.Target) ([]fleet.NodeID, error) {
	if len(ids) > 0 {
		return v.resolveNodeIDs(ids)
	}
	if len(selectors) == 0 {
		return nil, nil
	}

	predicates := make([]func(*fleet.Node) bool, len(selectors))
	for i, s := range selectors {
		predicate, err := v.predicateOf(s)
		if err != nil {
			return nil, err
		}
		predicates[i] = predicate
	}

	var out []fleet.NodeID
	for _, n := range v.Nodes() {
		if satisfiesAll(n, predicates) {
			out = append(out, n.ID)
		}
	}
	return out, nil
}

// predicateOf returns a function that reports whether a selector matches a node. An unknown node ID
// is an error, not an empty match.
func (v View) predicateOf(s fleet.Target) (func(*fleet.Node) bool, error) {
	if s.Key != "InstanceIds" || slices.Contains(s.Values, "*") {
		return func(n *fleet.Node) bool { return matches(n, s) }, nil
	}

	ids := make(map[string]bool, len(s.Values))
	for _, id := range s.Values {
		if _, err := v.FindNode(fleet.NodeID(id)); err != nil {
			return nil, err
		}
		ids[id] = true
	}
	return func(n *fleet.Node) bool { return ids[string(n.ID)] }, nil
}

func satisfiesAll(n *fleet.Node, predicates []func(*fleet.Node) bool) bool {
	for _, satisfies := range predicates {
		if !satisfies(n) {
			return false
		}
	}
	return true
}

func (v View) resolveNodeIDs(ids []string) ([]fleet.NodeID, error) {
	out := make([]fleet.NodeID, 0, len(ids))
	for _, id := range ids {
		if _, err := v.FindNode(fleet.NodeID(id)); err != nil {
			return nil, err
		}
		out = append(out, fleet.NodeID(id))
	}

	slices.Sort(out)
	if unique := slices.Compact(slices.Clone(out)); len(unique) != len(out) {
		return nil, fleet.CodeErrorf(fleet.Invalid, "DuplicateInstanceId", "a host is specified twice")
	}
	return out, nil
}

// matches reports whether a label or wildcard selector matches a node.
func matches(n *fleet.Node, s fleet.Target) bool {
	key, isTag := strings.CutPrefix(s.Key, "tag:")
	switch {
	case s.Key == "InstanceIds":
		return true // the wildcard "*"; predicateOf handles explicit IDs
	case s.Key == "tag-key":
		return slices.ContainsFunc(s.Values, func(k string) bool {
			_, ok := n.Labels[k]
			return ok
		})
	case isTag:
		value, ok := n.Labels[key]
		return ok && slices.Contains(s.Values, value)
	}
	return false
}
