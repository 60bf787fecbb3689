package folder

// A folder can have one file with the labels of hosts. A host gets those of every entry that names it:
//
//	kind: labels
//	hosts:
//	  web[1-3],db1: {env: prod}
//	  web[1-3]: {role: web}

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/datafile"
	"fleet/node/spec/nodeset"
)

// The type and name of the Item for that file, whose content is the file itself. It is not a
// definition: the fleet stores labels with each host.
const (
	Labels     = "Labels"
	LabelsName = "labels"
)

const (
	kindLabels = "labels"

	// maxLabelFileEntries limits the hosts and labels that a file expands to.
	maxLabelFileEntries = 1_000_000
)

// HostLabels has the labels of each host, by its name or ID.
type HostLabels map[string]map[string]string

// Hosts returns the hosts in order, with web2 before web10.
func (h HostLabels) Hosts() []string { return slices.SortedFunc(maps.Keys(h), nodeset.Compare) }

// ParseLabels reads a file of labels.
func ParseLabels(text []byte) (HostLabels, error) {
	tree, err := parseTree(text)
	if err != nil {
		return nil, err
	}

	hosts := HostLabels{}
	fields := fieldTable{{"kind", ignored}, {"hosts", skipEmpty(hosts.readEntries)}}
	if err := fields.read(tree); err != nil {
		return nil, err
	}
	return hosts, nil
}

func (h HostLabels) readEntries(key string, entries *value) error {
	if entries.Kind != datafile.Map {
		return entries.Errorf("%s must be a map, with entries such as web[1-3]: {role: web}", key)
	}

	total := 0
	for _, entry := range entries.Pairs {
		names, err := nodeset.Expand(entry.Key, maxLabelFileEntries, nodeset.Fleet{})
		if err != nil {
			return entry.Errorf("%v", err)
		}

		// With --prune, a host without labels loses them all. Wrong indentation must not mean that.
		if entry.Value.Kind != datafile.Map {
			return entry.Errorf("expected the labels of %.80s, such as {role: web}, or {} for none", entry.Key)
		}
		total += len(names) * (1 + len(entry.Value.Pairs))
		if total > maxLabelFileEntries {
			return entry.Errorf("the file expands to more than %d hosts and labels", maxLabelFileEntries)
		}

		for _, name := range names {
			if err := h.add(name, entry.Value.Pairs); err != nil {
				return err
			}
		}
	}
	return nil
}

func (h HostLabels) add(host string, labels []datafile.Pair) error {
	if h[host] == nil {
		h[host] = map[string]string{}
	}

	for _, label := range labels {
		if !isText(label.Value) {
			return label.Errorf(`the label %.140q needs one value, which can be ""`, label.Key)
		}
		text := label.Value.Text
		if err := fleet.CheckLabel(label.Key, text); err != nil {
			return label.Errorf("%v", err)
		}
		if earlier, ok := h[host][label.Key]; ok && earlier != text {
			return label.Errorf("an earlier entry gives %s the label %s=%s", host, label.Key, earlier)
		}
		h[host][label.Key] = text
	}
	return nil
}

// FormatLabels returns a file of labels, in which hosts with the same labels share an entry.
func FormatLabels(hosts HostLabels) []byte {
	var order []string
	hostsWith := map[string][]string{} // by their formatted labels
	for _, host := range hosts.Hosts() {
		labels := formatLabelMap(hosts[host])
		if hostsWith[labels] == nil {
			order = append(order, labels)
		}
		hostsWith[labels] = append(hostsWith[labels], host)
	}

	file := []byte("kind: labels\nhosts:\n")
	for _, labels := range order {
		file = fmt.Appendf(file, "  %s: %s\n", quote(nodeset.Fold(hostsWith[labels])), labels)
	}
	return file
}

func formatLabelMap(labels map[string]string) string {
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		pairs = append(pairs, quote(key)+": "+quote(labels[key]))
	}
	return "{" + strings.Join(pairs, ", ") + "}"
}
