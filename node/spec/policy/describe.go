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
func (p *permission) String() string {
	text := p.operation
	if object := readObjects[text]; object != "" {
		text = toRead + object
	}

	switch scope := ScopeOf(p.operation); {
	case p.operation == ReadHosts:
		return toRead + p.hosts()
	case p.operation == ReadParameters:
		return toRead + p.nameLimit()
	case p.operation == ReadDocuments && len(p.documents) > 0:
		return toRead + p.documentNames()
	case p.operation == DefinePackage && len(p.names) == 0:
		return text // as in release 0.5.0, whose voters must word a denial alike
	case p.operation == DefineGrant:
		text += " for " + p.nameLimit() + " to " + p.hosts()
	case scope == OnHosts:
		text += " on " + p.hosts()
	case scope == OnPaths, scope == OnNames:
		text += " for " + p.nameLimit()
	}

	if len(p.documents) > 0 {
		text += " with " + p.documentNames()
	}
	if len(p.accounts) > 0 {
		text += " as " + strings.Join(p.accounts, " or ")
	}
	if len(p.groups) > 0 {
		text += " in the groups " + strings.Join(p.groups, " and ")
	}
	if len(p.tunnels) > 0 {
		text += " for tunnels to " + strings.Join(p.tunnels, " or ")
	}
	return text
}

func (p *permission) nameLimit() string {
	all, some := "all names", "names that start with "
	if ScopeOf(p.operation) == OnPaths {
		all, some = "all parameters", "parameters below "
	}
	if len(p.names) == 0 {
		return all
	}
	return some + strings.Join(p.names, " or ")
}

func (p *permission) hosts() string {
	if len(p.labels) == 0 {
		return "all hosts"
	}

	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(p.labels)) {
		pairs = append(pairs, key+"="+p.labels[key])
	}
	if p.voters {
		return "hosts and voters with " + strings.Join(pairs, " ")
	}
	return "hosts with " + strings.Join(pairs, " ")
}

func (p *permission) documentNames() string {
	var names []string
	for _, d := range p.documents {
		names = append(names, d.Name)
	}
	return "document " + strings.Join(names, " or ")
}
