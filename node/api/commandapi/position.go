package commandapi

import (
	"fmt"
	"strconv"
	"strings"

	"fleet/node/api/paging"
	"fleet/node/fleet"
	"fleet/node/ssm"
	"fleet/raftfsm/state"
)

// position is a pagination cursor for invocations: the last command and target returned.
type position struct {
	command fleet.CommandID
	index   uint32
	node    fleet.NodeID // used for limited callers, because index would reveal hidden targets
}

func (p position) token(byNode bool) string {
	if byNode {
		return paging.Token(fmt.Sprintf("%s/%s", p.command, p.node))
	}
	return paging.Token(fmt.Sprintf("%s/%d", p.command, p.index))
}

// next returns the index of the first target after the position.
func (p position) next(cmd *fleet.Command) uint32 {
	if p.node == "" {
		return p.index + 1
	}
	i, found := state.TargetIndex(cmd, p.node)
	if found {
		i++
	}
	return i
}

// parsePosition decodes a token, whose key is COMMAND/NODE or COMMAND/INDEX. It rejects the second
// form if byNode is set. An empty token yields nil.
func parsePosition(token string, byNode bool) (*position, error) {
	key, err := paging.Key(token)
	if err != nil {
		return nil, err
	}
	if key == "" {
		return nil, nil
	}

	command, target, ok := strings.Cut(key, "/")
	if node, err := fleet.ParseNodeID(target); err == nil {
		return &position{command: fleet.CommandID(command), node: node}, nil
	}
	n, err := strconv.ParseUint(target, 10, 32)
	if !ok || err != nil || byNode {
		return nil, fleet.CodeErrorf(fleet.Invalid, ssm.InvalidNextToken, "invalid NextToken")
	}
	return &position{command: fleet.CommandID(command), index: uint32(n)}, nil
}
