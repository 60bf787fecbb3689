package mask

// This file searches a text for many patterns at once, without reading all of it.
//
// A gram is four consecutive bytes. If the shortest pattern has n bytes, every pattern has a gram at
// each of its first n-3 offsets. It is therefore enough to probe the text every n-3 bytes: one probe
// falls on one of those grams of each occurrence. A bit set rules out nearly all probes, whatever the
// number of patterns.

import (
	"bytes"
	"encoding/binary"
	"slices"
)

const (
	gramSize   = 4
	maxStride  = 29 // a longer one would enlarge the index, and save little
	filterBits = 20 // of a gram's hash
)

// A matcher is an immutable index of patterns.
type matcher struct {
	patterns [][]byte // sorted
	stride   int      // distance between probes
	filter   [1 << filterBits / 64]uint64
	places   map[uint32][]place // by gram, the highest offset first
}

// A place is where a gram occurs in a pattern.
type place struct {
	pattern []byte
	offset  int
}

// newMatcher indexes patterns of at least gramSize bytes. It reorders them.
func newMatcher(patterns [][]byte) *matcher {
	slices.SortFunc(patterns, bytes.Compare)
	m := &matcher{patterns: slices.CompactFunc(patterns, bytes.Equal), stride: maxStride}
	for _, pattern := range m.patterns {
		m.stride = min(m.stride, len(pattern)-gramSize+1)
	}

	m.places = make(map[uint32][]place, len(m.patterns)*m.stride)
	for offset := m.stride - 1; offset >= 0; offset-- {
		for _, pattern := range m.patterns {
			gram := gramAt(pattern, offset)
			m.places[gram] = append(m.places[gram], place{pattern, offset})
			bit := hash(gram)
			m.filter[bit/64] |= 1 << (bit % 64)
		}
	}
	return m
}

func gramAt(text []byte, i int) uint32 { return binary.LittleEndian.Uint32(text[i : i+gramSize]) }

func hash(gram uint32) uint32 {
	const goldenRatio = 0x9e3779b1
	return gram * goldenRatio >> (32 - filterBits)
}

// scan calls found for each occurrence of a pattern, in the order of their starts.
//
// If more text can follow, scan stops where the rest of text is the beginning of a pattern, and returns
// that position. Otherwise it returns len(text).
func (m *matcher) scan(text []byte, more bool, found func(start, end int)) (undecided int) {
	probe := m.nextCandidate(text, m.stride-1)
	for ; probe+gramSize <= len(text); probe = m.nextCandidate(text, probe+m.stride) {
		for _, p := range m.places[gramAt(text, probe)] {
			start := probe - p.offset
			if bytes.HasPrefix(text[start:], p.pattern) {
				found(start, start+len(p.pattern))
			} else if more && bytes.HasPrefix(p.pattern, text[start:]) {
				return start
			}
		}
	}

	// What follows the last probe is shorter than any pattern.
	for start := probe - m.stride + 1; more && start < len(text); start++ {
		if m.beginsPattern(text[start:]) {
			return start
		}
	}
	return len(text)
}

// nextCandidate returns the first probe from probe on that passes the filter, or that does not fit in
// text. Masking spends its time here.
func (m *matcher) nextCandidate(text []byte, probe int) int {
	stride := m.stride
	for ; probe+gramSize <= len(text); probe += stride {
		if bit := hash(gramAt(text, probe)); m.filter[bit/64]&(1<<(bit%64)) != 0 {
			break
		}
	}
	return probe
}

func (m *matcher) beginsPattern(text []byte) bool {
	i, _ := slices.BinarySearchFunc(m.patterns, text, bytes.Compare)
	return i < len(m.patterns) && bytes.HasPrefix(m.patterns[i], text)
}
