package rpc

import (
	"fleet/node/fleet"
	"fleet/node/lib/shorten"
)

// This file has the limits and checks that RPC messages share. The messages themselves are grouped
// by protocol, in messages_*.go and in files that are named after a feature.
//
// The comment on an opaque []byte field names its format. RPC passes such bytes unchanged, and
// the consumer verifies them.

// Empty is a request or response with no fields.
type Empty struct{}

// Limits of the text that hosts report about themselves.
const (
	MaxWarnings    = 8
	MaxWarningText = 256 // bytes of one warning
	maxShortText   = 64  // bytes of a version or a boot ID
)

// Limits of the fields that several messages have.
const (
	maxTicketBytes     = 8 << 10
	maxResultBytes     = 8 << 10
	maxDetailBytes     = 64 << 10
	maxTrustBytes      = 64 << 10
	maxDocumentBytes   = 64 << 10
	maxParametersBytes = 192 << 10
	maxRecordingBytes  = 192 << 10 // of one piece
	maxPathHashes      = 32        // in the proof that a ticket names a host
)

func checkNode(id fleet.NodeID) error {
	_, err := fleet.ParseNodeID(string(id))
	return err
}

func checkOptionalNode(id fleet.NodeID) error {
	if id == "" {
		return nil
	}
	return checkNode(id)
}

func checkCommand(id fleet.CommandID) error {
	_, err := fleet.ParseCommandID(string(id))
	return err
}

// checkHostText checks that a host's version and warnings are short and printable.
func checkHostText(version string, warnings []string) error {
	if err := checkText("version", version, maxShortText); err != nil {
		return err
	}
	if len(warnings) > MaxWarnings {
		return fleet.Errorf(fleet.Invalid, "got %d warnings, expected at most %d", len(warnings), MaxWarnings)
	}
	for _, w := range warnings {
		if err := checkText("warning", w, MaxWarningText); err != nil {
			return err
		}
	}
	return nil
}

// checkText accepts at most max bytes of printable text.
func checkText(what, s string, max int) error {
	if len(s) > max {
		return fleet.Errorf(fleet.Invalid, "%s has %d bytes, expected at most %d", what, len(s), max)
	}
	// Escaping leaves printable text unchanged.
	if shorten.Printable(s, max) != s {
		return fleet.Errorf(fleet.Invalid, "%s %.80q contains non-printable characters", what, s)
	}
	return nil
}

// size is a field's name for errors, its length and its limit.
type size struct {
	what string
	n    int
	max  int
}

func checkSizes(sizes ...size) error {
	for _, s := range sizes {
		if s.n > s.max {
			return fleet.Errorf(fleet.TooLarge, "%s has length %d, expected at most %d", s.what, s.n, s.max)
		}
	}
	return nil
}
