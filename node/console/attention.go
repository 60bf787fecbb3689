package console

import (
	"context"
	"slices"
	"strings"
	"sync"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/attention"
	"fleet/node/operator/condition"
	"fleet/node/spec/warning"
)

// The overview's list of what needs attention.

// overviewItem is an item whose list of hosts is folded and bounded.
type overviewItem struct {
	Item  attention.Item
	Hosts hostSet
}

type overviewAttention struct {
	Items     []overviewItem
	Unchecked []attention.Gap
	Hidden    []string
	Silenced  int
	Troubled  []fleet.NodeID // the hosts with a full disk or a failed service
}

func overviewReadAttention(ctx context.Context, c *caller, _ none) (overviewAttention, error) {
	var preload sync.WaitGroup
	defer preload.Wait()
	preload.Go(func() { _, _ = c.allProblems(ctx) }) // addHostProblems reports its error

	r := attention.Check(ctx, c.api)
	if r.Err != nil {
		return overviewAttention{}, r.Err // so that a lost quorum leads to a stale read, and a rejected key to a logout
	}

	troubled, err := c.addHostProblems(ctx, r)
	if err != nil && fleet.KindOf(err) != fleet.Denied { // the report already has that denial
		r.Unchecked = append(r.Unchecked, attention.Gap{Part: "disks and services", Reason: err.Error()})
	}

	items := operator.Map(r.Items, func(item attention.Item) overviewItem {
		hosts := hostSetOf(item.Hosts, overviewMaxSet)
		item.Hosts = nil
		return overviewItem{Item: withShortTitle(item), Hosts: hosts}
	})
	return overviewAttention{Items: items, Unchecked: r.Unchecked, Hidden: r.Hidden, Silenced: r.Silenced, Troubled: troubled}, nil
}

// withShortTitle gives the item of a warning the title of its code. The message, which can be a long
// error, becomes the detail.
func withShortTitle(item attention.Item) attention.Item {
	if item.Kind != attention.StatusWarning {
		return item
	}

	kind, known := warning.Of(item.WarningCode)
	if !known {
		kind.Title = "A warning from a newer release"
	}
	item.Detail = strings.TrimSuffix(item.Title, ": "+kind.Title) // some messages have only hosts and this title
	item.Title = kind.Title
	return item
}

// hostProblem is the kind of the items that addHostProblems adds.
const hostProblem attention.Kind = "HostProblem"

// hostProblemItems are those items. The report already has the associations that fail.
var hostProblemItems = []struct {
	kind   condition.Kind
	severe bool
	level  attention.Level
	title  string
}{
	{condition.DiskFull, true, attention.Severe, "with a full disk"},
	{condition.DiskFull, false, attention.Warning, "with a nearly full disk"},
	{condition.ServiceFailed, false, attention.Warning, "with a failed service"},
}

// addHostProblems adds the problems from the list of hosts, so that the overview is never all clear
// beside them. It returns the hosts that have one.
func (c *caller) addHostProblems(ctx context.Context, r *attention.Report) (troubled []fleet.NodeID, _ error) {
	conditions, err := c.allProblems(ctx)
	if err != nil {
		return nil, err
	}
	hosts, err := c.allHosts(ctx)
	if err != nil {
		return nil, err
	}

	for _, item := range hostProblemItems {
		matches := func(p condition.Problem) bool { return p.Kind == item.kind && p.Severe == item.severe }
		var names []string
		for _, n := range hosts {
			if h := conditions[n.InstanceId]; h != nil && slices.ContainsFunc(h.Problems, matches) {
				names = append(names, n.Name)
				troubled = append(troubled, n.InstanceId)
			}
		}
		r.AddHosts(names, attention.Item{Kind: hostProblem, Level: item.level, Title: item.title})
	}

	r.Sort()
	return troubled, nil
}
