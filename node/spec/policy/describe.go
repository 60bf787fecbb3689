package policy

// This file describes permissions in words, for denials and explanations.

import (
	"maps"
	"slices"
	"strings"
)

// readObjects describes each read operation for use in messages, because users never see the
// internal names.
var readObjects = map[string]string{
	ReadHosts:      "hosts",
	ReadCommands:   "commands",
	ReadDocuments:  "documents",
	ReadParameters: "parameters",
	ReadFleet:      "the whole fleet",
}

// toRead starts the description of a read permission.
const toRead = "permission to read "

// String describes a permission, such as "SendCommand on hosts with role=web as deploy".
func (one *permission) String() string {
	text := one.operation
	if object := readObjects[text]; object != "" {
		text = toRead + object
	}

	switch scope := ScopeOf(one.operation); {
	case one.operation == ReadHosts:
		return toRead + one.hosts()
	case one.operation == ReadParameters:
		return toRead + one.nameLimit()
	case one.operation == ReadDocuments && len(one.documents) > 0:
		return toRead + one.documentNames()
	case one.operation == DefineGrant:
		text += " for " + one.nameLimit() + " to " + one.hosts()
	case scope == OnHosts:
		text += " on " + one.hosts()
	case scope == OnPaths, scope == OnNames:
		text += " for " + one.nameLimit()
	}

	if len(one.documents) > 0 {
		text += " with " + one.documentNames()
	}
	if len(one.accounts) > 0 {
		text += " as " + strings.Join(one.accounts, " or ")
	}
	if len(one.groups) > 0 {
		text += " in the groups " + strings.Join(one.groups, " and ")
	}
	if len(one.tunnels) > 0 {
		text += " for tunnels to " + strings.Join(one.tunnels, " or ")
	}
	return text
}

func (one *permission) nameLimit() string {
	all, some := "all names", "names that start with "
	if ScopeOf(one.operation) == OnPaths {
		all, some = "all parameters", "parameters below "
	}
	if len(one.names) == 0 {
		return all
	}
	return some + strings.Join(one.names, " or ")
}

func (one *permission) hosts() string {
	if len(one.labels) == 0 {
		return "all hosts"
	}

	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(one.labels)) {
		pairs = append(pairs, key+"="+one.labels[key])
	}
	if one.voters {
		return "hosts and voters with " + strings.Join(pairs, " ")
	}
	return "hosts with " + strings.Join(pairs, " ")
}

func (one *permission) documentNames() string {
	var names []string
	for _, d := range one.documents {
		names = append(names, d.Name)
	}
	return "document " + strings.Join(names, " or ")
}
