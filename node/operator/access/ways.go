package access

import (
	"cmp"
	"context"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

// A Way is one kind of access, such as an operator's role, with all the hosts to which it applies.
type Way struct {
	Access fleet.HostAccess // without a host
	Hosts  []string
}

// wayKey groups the access records that differ only in their host. It needs no fields for the role
// and the lease, because the text in "how" includes them.
type wayKey struct {
	who, kind, accounts, allows, how string
	from, until                      fleet.Instant
}

// Ways lists all access to some hosts, sorted by who has it. An empty account matches all.
func Ways(ctx context.Context, api *client.Client, ids []string, account string) ([]Way, error) {
	// A large fleet has millions of rows, so only those of one batch are in memory at a time.
	const hostsPerBatch = 500

	var ways wayList
	for batch := range slices.Chunk(ids, hostsPerBatch) {
		rows, err := Who(ctx, api, batch, account)
		if err != nil {
			return nil, err
		}
		for _, row := range rows {
			ways.add(row)
		}
	}
	return ways.sorted(), nil
}

// A wayList collects access records into ways.
type wayList struct {
	ways    []Way
	indexes map[wayKey]int
}

func (l *wayList) add(row fleet.HostAccess) {
	if l.indexes == nil {
		l.indexes = map[wayKey]int{}
	}

	key := wayKey{row.Who, row.Kind, AccountsText(&row), row.Allows, row.How, row.From, row.Until}
	i, seen := l.indexes[key]
	if !seen {
		i = len(l.ways)
		l.indexes[key] = i
		l.ways = append(l.ways, Way{Access: withoutHost(row)})
	}
	l.ways[i].Hosts = append(l.ways[i].Hosts, row.Host)
}

func (l *wayList) sorted() []Way {
	slices.SortStableFunc(l.ways, func(a, b Way) int { return cmp.Compare(a.Access.Who, b.Access.Who) })
	return l.ways
}

func withoutHost(row fleet.HostAccess) fleet.HostAccess {
	row.InstanceId = ""
	row.Host = ""
	return row
}
