package inventory

import (
	"context"
	"fmt"

	"fleet/node/spec/inventoryspec"
)

// Table returns this host's rows of a table, such as "network" or "Custom:Rack", by attribute.
// It waits for the first collection.
func (i *Inventory) Table(ctx context.Context, name string) (rows []map[string]string, err error) {
	if i.Digest() == nil {
		if err := i.Collect(ctx); err != nil {
			return nil, err
		}
	}

	for _, t := range inventoryspec.Types {
		if t.Table == name {
			name = t.Name
		}
	}

	i.mu.Lock()
	part, known := i.parts[name]
	i.mu.Unlock()
	if !known {
		return nil, fmt.Errorf("this host has no inventory of %.80q", name)
	}
	if part.Problem != "" {
		return nil, fmt.Errorf("inventory %s: %s", name, part.Problem)
	}

	content, err := inventoryspec.Unpack(part.packed)
	for _, cells := range content.Rows {
		row := map[string]string{}
		for j, attribute := range content.Attributes {
			row[attribute] = cells[j]
		}
		rows = append(rows, row)
	}
	return rows, err
}
