package ticket

import (
	"crypto/sha256"
	"encoding/binary"

	"fleet/node/fleet"
)

// Tree is the Merkle tree over a command's ordered targets, hashed as in RFC 6962. A leaf is
// the SHA-256 of 0x00, the target's 4-byte index and its node ID; an inner node is the SHA-256
// of 0x01 and both children. The prefixes keep a leaf from passing as an inner node. Use a
// Tree when many paths are needed; the functions Root and Path rebuild it on each call.
type Tree struct {
	levels [][][32]byte // levels[0] are the leaves, the last one is the root alone
}

// NewTree hashes the targets.
func NewTree(targets []fleet.NodeID) *Tree {
	level := make([][32]byte, len(targets))
	for i, node := range targets {
		level[i] = leafHash(uint32(i), node)
	}

	t := &Tree{levels: [][][32]byte{level}}
	for len(level) > 1 {
		next := make([][32]byte, 0, (len(level)+1)/2)
		for i := 0; i+1 < len(level); i += 2 {
			next = append(next, nodeHash(level[i], level[i+1]))
		}
		if len(level)%2 == 1 { // an unpaired node is promoted unchanged
			next = append(next, level[len(level)-1])
		}
		t.levels = append(t.levels, next)
		level = next
	}
	return t
}

// Root returns the root hash that a ticket carries. For an empty tree it is the SHA-256 of the
// empty string.
func (t *Tree) Root() [32]byte {
	top := t.levels[len(t.levels)-1]
	if len(top) == 0 {
		return sha256.Sum256(nil)
	}
	return top[0]
}

// Path returns a target's inclusion proof: the sibling hashes from the leaf upward. It returns
// nil if index is out of range.
func (t *Tree) Path(index int) [][32]byte {
	if index < 0 || index >= len(t.levels[0]) {
		return nil
	}

	var path [][32]byte
	for _, level := range t.levels[:len(t.levels)-1] {
		sibling := index ^ 1 // the other node of the pair: 0 and 1, 2 and 3, and so on
		if sibling < len(level) {
			path = append(path, level[sibling])
		}
		index /= 2
	}
	return path
}

// Root returns the Merkle root of targets.
func Root(targets []fleet.NodeID) [32]byte { return NewTree(targets).Root() }

// Path returns the inclusion proof for the target at index, or nil if index is out of range.
func Path(targets []fleet.NodeID, index int) [][32]byte { return NewTree(targets).Path(index) }

// VerifyPath reports whether path proves that node is the target at index in a tree with n
// targets and the given root.
func VerifyPath(root [32]byte, n uint32, index uint32, node fleet.NodeID, path [][32]byte) bool {
	if index >= n {
		return false
	}

	// Walk up one level at a time. last is the index of the level's last node.
	hash := leafHash(index, node)
	for last := n - 1; last > 0; last /= 2 {
		isRight := index%2 == 1
		hasSibling := isRight || index < last // an unpaired node is promoted unchanged
		if hasSibling {
			if len(path) == 0 {
				return false
			}
			if isRight {
				hash = nodeHash(path[0], hash)
			} else {
				hash = nodeHash(hash, path[0])
			}
			path = path[1:]
		}
		index /= 2
	}
	return len(path) == 0 && hash == root
}

const (
	leafPrefix = 0x00
	nodePrefix = 0x01
)

func leafHash(index uint32, node fleet.NodeID) [32]byte {
	b := make([]byte, 0, 1+4+len(node))
	b = append(b, leafPrefix)
	b = binary.BigEndian.AppendUint32(b, index)
	return sha256.Sum256(append(b, node...))
}

func nodeHash(left, right [32]byte) [32]byte {
	b := make([]byte, 0, 1+2*sha256.Size)
	b = append(b, nodePrefix)
	b = append(b, left[:]...)
	return sha256.Sum256(append(b, right[:]...))
}
