package cli

import (
	"fmt"
	"io"
	"os"
	"strings"

	"fleet/node/lib/datafile"
	"fleet/raftfsm/entry"
)

// readParameters reads a --param-file: a map of names to a value or a list of values.
// Numbers keep their spelling.
func readParameters(path string, to map[string][]string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // nothing is written
	b, err := io.ReadAll(io.LimitReader(f, entry.MaxRequest+1))
	if err != nil {
		return err
	}
	if len(b) > entry.MaxRequest {
		return fmt.Errorf("it is over %s", size(entry.MaxRequest))
	}
	root, err := datafile.Parse(b, datafile.Options{MaxSize: entry.MaxRequest})
	if err != nil {
		return err
	}
	if root.Kind != datafile.Map && root.Kind != datafile.Null {
		return root.Errorf(`expected "name: value"`)
	}
	for _, p := range root.Pairs {
		list := []*datafile.Node{p.Value}
		if p.Value.Kind == datafile.List {
			list = p.Value.Items
		}
		to[p.Key] = []string{}
		for _, v := range list {
			text := v.Text
			switch v.Kind {
			case datafile.Null, datafile.Map, datafile.List:
				return p.Errorf("%s is neither text nor a list of texts", p.Key)
			case datafile.Bool:
				text = strings.ToLower(text)
			}
			to[p.Key] = append(to[p.Key], text)
		}
	}
	return nil
}
