package console

// The search box that finds hosts, commands, people and definitions. It reads them with the user's
// own client, so the voters leave out what the user's roles hide.

import (
	"context"
	"slices"
	"strings"
	"sync"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/definitions"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/spec/folder"
	"fleet/node/spec/policy"
)

var searchRoutes = []Route{read("search", searchEverything)}

const (
	maxSearchHits       = 5   // of each kind
	searchedCommands    = 200 // the newest ones. Older ones are found only by their ID
	shortestCommandID   = 8
	maxSearchTextLength = 1000
)

// The kinds of hit. Any other is a type of definition.
const (
	hitHost    = "Host"
	hitCommand = "Command"
	hitPerson  = "Person"
)

var searchedDefinitions = []string{
	fleet.WindowType, fleet.FreezeType, fleet.AssociationType, fleet.RunbookType, folder.Document, folder.Parameter,
	folder.Baseline, folder.Rule, fleet.PackageType, fleet.NotificationType, fleet.RoleType,
}

type searchHit struct {
	Name   string
	Key    string // identifies it in the address of its page
	Detail string // it is searched too
}

// A searchGroup has the hits of one kind.
type searchGroup struct {
	Kind    string
	Hits    []searchHit
	Total   int
	Problem *problem `json:",omitempty"` // why this kind could not be searched
}

// A searchIndex has everything that can be found, except hosts.
type searchIndex []searchGroup

// searchEverything returns the kinds that have hits or a problem.
func searchEverything(ctx context.Context, c *caller, req textSearch) ([]searchGroup, error) {
	if req.Text = strings.TrimSpace(req.Text); req.Text == "" {
		return nil, nil
	}
	if len(req.Text) > maxSearchTextLength {
		return nil, operator.Usagef("a search can have at most %d characters", maxSearchTextLength)
	}
	index, err := c.named.get(ctx, c.readSearchIndex)
	if err != nil {
		return nil, err
	}

	groups := []searchGroup{c.findHosts(ctx, req.Text)}
	for _, all := range index {
		found := all.find(req)
		if found.Kind == hitCommand && found.Total == 0 {
			found.Hits = c.findOldCommand(ctx, req.Text)
			found.Total = len(found.Hits)
		}
		groups = append(groups, found)
	}
	return slices.DeleteFunc(groups, func(g searchGroup) bool { return g.Total == 0 && g.Problem == nil }), nil
}

// find returns the group with only the hits that match. A hit with exactly that name comes first.
func (g searchGroup) find(req textSearch) searchGroup {
	var found []searchHit
	for _, hit := range g.Hits {
		// Any short word is part of some ID, so a key matches only by its beginning.
		byKey := len(req.Text) >= 4 && strings.HasPrefix(hit.Key, strings.ToLower(req.Text))
		if byKey || req.matches(hit.Name, hit.Detail) {
			found = append(found, hit)
		}
	}

	slices.SortStableFunc(found, func(a, b searchHit) int { return trueFirst(a.Name == req.Text, b.Name == req.Text) })
	g.Hits, g.Total = first(found, maxSearchHits), len(found)
	return g
}

// findHosts searches as the list of hosts does.
func (c *caller) findHosts(ctx context.Context, text string) searchGroup {
	g := searchGroup{Kind: hitHost}
	if err := c.predictDenial(ctx, policy.Request{Operation: policy.ReadHosts}); err != nil {
		g.Problem = searchProblem(err)
		return g
	}
	all, err := c.allHosts(ctx)
	if err != nil {
		g.Problem = searchProblem(err)
		return g
	}

	found, _, err := targets.Search(ctx, c.api, all, text)
	if err != nil {
		return g // the text is meant for something else, such as the script "a=[b"
	}
	if i := slices.IndexFunc(found, func(n fleet.NodeView) bool { return n.Name == text }); i > 0 {
		found = slices.Concat(found[i:i+1], found[:i], found[i+1:])
	}

	g.Total = len(found)
	g.Hits = operator.Map(first(found, maxSearchHits), func(n fleet.NodeView) searchHit {
		return searchHit{Name: n.Name, Key: string(n.InstanceId), Detail: n.Address}
	})
	return g
}

// findOldCommand returns the command whose ID starts with text, if there is exactly one.
func (c *caller) findOldCommand(ctx context.Context, text string) []searchHit {
	if len(text) < shortestCommandID || run.CheckID(text) != nil {
		return nil
	}
	row, err := commandGet(ctx, c, struct{ ID string }{text})
	if err != nil {
		return nil // most words that look like an ID are none
	}
	return []searchHit{commandHit(row)}
}

func commandHit(row commandRow) searchHit {
	return searchHit{Name: row.Summary, Key: row.CommandId, Detail: row.Comment}
}

func (c *caller) readSearchIndex(ctx context.Context) (searchIndex, error) {
	index := searchIndex{{Kind: hitPerson}}
	for _, typ := range searchedDefinitions {
		index = append(index, searchGroup{Kind: typ})
	}
	index = append(index, searchGroup{Kind: hitCommand})

	errs := make([]error, len(index))
	var reads sync.WaitGroup
	for i := range index {
		reads.Go(func() { index[i].Hits, errs[i] = c.readHits(ctx, index[i].Kind) })
	}
	reads.Wait()

	for i, err := range errs {
		if lacksQuorum(err) || fleet.KindOf(err) == fleet.Unauthenticated {
			return nil, err // so that the first leads to a stale read, and the second to a logout
		}
		index[i].Problem = searchProblem(err)
	}
	return index, nil
}

// searchProblem returns nil for a denial, because the user has nothing of that kind to find.
func searchProblem(err error) *problem {
	if err != nil && fleet.KindOf(err) == fleet.Denied {
		return nil
	}
	return problemOf(err)
}

func (c *caller) readHits(ctx context.Context, kind string) ([]searchHit, error) {
	switch kind {
	case hitPerson:
		team, err := c.team(ctx)
		return operator.Map(team, personHit), err

	case hitCommand:
		history, err := commandList(ctx, c, commandSearch{Limit: searchedCommands})
		return operator.Map(history.Commands, commandHit), err
	}

	all, err := definitions.List(ctx, c.api, kind)
	return operator.Map(all, func(v fleet.DefinitionView) searchHit { return searchHit{Name: v.Name, Key: v.Name} }), err
}

func personHit(member access.Member) searchHit {
	hit := searchHit{Name: string(member.Name), Key: string(member.Name)}
	if last := member.LastLogin; last != nil && last.Login != nil {
		hit.Detail = last.Login.User
	}
	if member.Status == access.MemberRevoked {
		hit.Detail = string(member.Status)
	}
	return hit
}
