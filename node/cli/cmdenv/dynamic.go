package cmdenv

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/bounded"
	"fleet/node/lib/private"
	"fleet/node/lib/wire"
	"fleet/node/operator/credentials"
	"fleet/node/operator/definitions"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
	"fleet/node/system/sshagent"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// This file completes names by querying the fleet, and caches them for a few seconds. Hosts
// and labels come from the local agent instead, unless roles limit the credential.

// A Source lists candidates that the caller can read from the fleet.
type Source struct {
	Key   string // cache key
	Valid func(string) bool
	Ask   func(context.Context, *client.Client) ([]string, error) // returns values in the format of Described
}

const (
	dynamicNodes  = "nodes"
	dynamicLabels = "labels"
)

// The sources of host names and IDs, and of labels.
var (
	HostSource  = Source{Key: dynamicNodes, Valid: validHost, Ask: askNodes(dynamicNodes)}
	labelSource = Source{Key: dynamicLabels, Valid: validLabel, Ask: askNodes(dynamicLabels)}
)

// Described joins a candidate and its description.
func Described(value, about string) string { return value + "\t" + oneLine.Replace(about) }

// Parses returns a predicate that reports whether parse accepts a string.
func Parses[T any](parse func(string) (T, error)) func(string) bool {
	return func(value string) bool {
		_, err := parse(value)
		return err == nil
	}
}

func validHost(value string) bool {
	return Parses(fleet.ParseNodeID)(value) || fleet.CheckNodeName(value) == nil
}

// ValidName reports whether value is a valid definition name, optionally followed by "=".
func ValidName(value string) bool {
	return entry.CheckDefinitionName(strings.TrimSuffix(value, "=")) == nil
}

func validLabel(value string) bool {
	key, v, ok := strings.Cut(value, "=")
	return ok && fleet.CheckLabel(key, v) == nil
}

// StoredNames completes the names of a definition type.
func StoredNames(typ string) CompleteFunc {
	ask := func(ctx context.Context, api *client.Client) ([]string, error) {
		found, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: typ})
		if err != nil {
			return nil, err
		}
		return definitions.Names(found.Definitions), nil
	}
	return Source{Key: typ, Valid: ValidName, Ask: ask}.Complete
}

// CompleteWithin is the completion timeout. It is short because the user waits at each Tab.
// Tests raise it.
var CompleteWithin = 300 * time.Millisecond

const (
	// completePages is the extra time that completion allows for fetching more pages of hosts once
	// the first has arrived.
	completePages = 2 * time.Second

	// completeCacheTTL is how long cached completions are reused.
	completeCacheTTL = 5 * time.Second

	maxOffered      = fleet.MaxHosts
	maxCompleteFile = 2 << 20
)

// safeWord matches words without characters that are special to bash, zsh or fish. Name
// validation is not enough, because it may allow more characters in the future.
var safeWord = OnFirstUse(`^[a-zA-Z0-9/][a-zA-Z0-9_.:/=@+-]{0,260}$`)

// OnFirstUse compiles a pattern when it is needed, not at each start.
func OnFirstUse(pattern string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(pattern) })
}

// completionCache is the content of the completion cache file.
type completionCache struct {
	Version int                 `json:"version"`
	Values  map[string][]string `json:"values"`            // by kind
	Limited bool                `json:"limited,omitempty"` // the credential had only roles; kept after the values expire
}

// Complete is a CompleteFunc.
func (s Source) Complete(e *Completer, typed string) Completion {
	ctx, cancel := context.WithTimeout(e.ctx, CompleteWithin)
	defer cancel()
	return s.Filter(e.lookup(ctx, s), typed)
}

// Filter returns the safe candidates that start with typed.
func (s Source) Filter(all []string, typed string) Completion {
	var r []candidate
	for _, v := range all {
		value, about, _ := strings.Cut(v, "\t")
		isID := strings.HasPrefix(value, "mi-")
		wantsID := strings.HasPrefix(typed, "mi-")
		if s.Key == dynamicNodes && isID != wantsID {
			continue // offer names, unless the user started typing an ID
		}
		if safeWord().MatchString(value) && s.Valid(value) && strings.HasPrefix(value, typed) {
			r = append(r, candidate{value, about})
		}
		if len(r) == maxOffered {
			break
		}
	}
	return Completion{Values: r}
}

// lookup returns the values of a source from the local agent, the cache or the voters.
func (e *Completer) lookup(ctx context.Context, s Source) []string {
	c, err := e.lineContext(ctx)
	if err != nil {
		return nil
	}
	local := e.localValues(ctx, c, s.Key)

	cred, path, err := e.Credential(c)
	if err != nil {
		return local
	}
	file := e.completeFile(string(cred.Fleet) + " " + cred.Key.Public().Text())
	cache := e.readCompletionCache(file)
	if cred.Key.Protection() == identity.BySSHAgent && e.Getenv("FLEET_COMPLETE_WITH_AGENT") == "1" {
		cred.Key = identity.AgentKey(cred.Key.Public(), sshagent.Agent{Socket: e.Getenv(sshagent.SocketVariable)})
	}

	// A locked key would prompt: for its passphrase, or in ssh-agent for a confirmation.
	if _, fresh := cache.Values[s.Key]; fresh || cred.Key.Locked() {
		return cache.choose(s.Key, local)
	}

	api, err := e.openStale(ctx, c, cred, path)
	if k := fleet.KindOf(err); k == fleet.Denied || k == fleet.Unauthenticated {
		return nil
	}
	if err != nil {
		return cache.choose(s.Key, local)
	}
	defer api.Close()

	// The connection shows whether roles limit the credential. If not, the local values are enough.
	cache = completionCache{Limited: api.Limited()}
	if local == nil || cache.Limited {
		if values, err := s.Ask(ctx, api); err == nil {
			cache.Values = map[string][]string{s.Key: values}
		}
	}
	e.writeCompletionCache(file, cache)
	return cache.choose(s.Key, local)
}

// choose returns the local agent's values if there are any, or else the cached ones. A credential that
// is known to be limited gets only the cached ones, because the agent lists hosts regardless of roles.
func (c completionCache) choose(kind string, local []string) []string {
	if local != nil && !c.Limited {
		return local
	}
	return c.Values[kind]
}

// localValues returns the hosts or labels that the local agent knows. It returns nil for any other
// kind, or if no agent responds.
func (e *Completer) localValues(ctx context.Context, c *cli.Context, kind string) []string {
	if kind != dynamicNodes && kind != dynamicLabels {
		return nil
	}
	nodes, err := e.Local(c).Nodes(ctx)
	if err != nil {
		return nil
	}
	return ofNodes(kind, len(nodes.Nodes), func(i int) (string, fleet.NodeID, map[string]string) {
		n := nodes.Nodes[i]
		return n.Name, n.InstanceId, n.Labels
	})
}

// lineContext returns a context with the connection flags typed so far.
func (e *Completer) lineContext(ctx context.Context) (*cli.Context, error) {
	set := flag.NewFlagSet(CompleteCommand, flag.ContinueOnError)
	set.SetOutput(io.Discard)
	for _, f := range Flags(ClientFlags(), SocketFlag()) {
		if err := f.Apply(set); err != nil {
			return nil, err
		}
		name := f.Names()[0]
		if value := e.Given[name]; value != "" {
			if err := set.Set(name, value); err != nil {
				return nil, err
			}
		}
	}

	c := cli.NewContext(cli.NewApp(), set, nil)
	c.Context = ctx
	return c, nil
}

// ofNodes returns the sorted candidates of a kind for n hosts. get returns a host's name, ID and labels.
func ofNodes(kind string, n int, get func(i int) (string, fleet.NodeID, map[string]string)) []string {
	var all []string
	for i := range n {
		name, id, labels := get(i)
		switch {
		case kind == dynamicLabels:
			for k, v := range labels {
				if fleet.CheckLabel(k, v) == nil {
					all = append(all, k+"="+v)
				}
			}
		// Validate before joining with a tab, because an invalid name could contain one.
		case validHost(name) && validHost(string(id)):
			all = append(all, name+"\t"+string(id), string(id)+"\t"+name)
		}
	}

	slices.SortFunc(all, nodeset.Compare)
	return slices.Compact(all)
}

// openStale connects for stale reads, which need no quorum.
func (e *Env) openStale(ctx context.Context, c *cli.Context, cred identity.Credential, path string) (*client.Client, error) {
	addresses, err := e.Addresses(c)
	if err != nil {
		return nil, err
	}
	opts := client.Options{Dial: e.Dial, Now: e.Now, Stale: true, Addresses: addresses}
	credentials.PinTrust(&opts, path, e.Say)
	return client.Open(ctx, cred, opts)
}

// askNodes returns the Source.Ask function for hosts or for labels.
func askNodes(kind string) func(context.Context, *client.Client) ([]string, error) {
	return func(ctx context.Context, api *client.Client) ([]string, error) {
		nodes, err := briefNodes(ctx, api)
		values := ofNodes(kind, len(nodes), func(i int) (string, fleet.NodeID, map[string]string) {
			return nodes[i].Name, nodes[i].InstanceId, nodes[i].Labels
		})
		return values, err
	}
}

// briefNodes lists the hosts. ctx limits only the first page; the others get completePages.
func briefNodes(ctx context.Context, api *client.Client) ([]fleet.NodeView, error) {
	var first fleet.DescribeNodesResult
	if err := ops.DescribeNodes.Call(ctx, api, fleet.DescribeNodesRequest{Brief: true}, &first); err != nil {
		return first.Nodes, err
	}
	if first.NextToken == "" {
		return first.Nodes, nil
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), completePages)
	defer cancel()
	more, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true, NextToken: first.NextToken})
	return append(first.Nodes, more...), err
}

var oneLine = strings.NewReplacer("\t", " ", "\n", " ", "\r", " ")

// completeFile returns the path of a credential's completion cache, or "" if there is no cache
// directory.
func (e *Env) completeFile(credential string) string {
	dir := e.Getenv("XDG_CACHE_HOME")
	if !filepath.IsAbs(dir) {
		if e.Home == "" {
			return ""
		}
		dir = filepath.Join(e.Home, ".cache")
	}

	sum := fleet.Sum([]byte(credential))
	return filepath.Join(dir, "fleet", "complete-"+sum.String()[:16])
}

// readCompletionCache reads the cache, without its values if they are too old.
func (e *Env) readCompletionCache(path string) completionCache {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() {
		return completionCache{}
	}
	b, err := bounded.ReadFile(path, maxCompleteFile)
	if err != nil {
		return completionCache{}
	}
	o, err := parseCompletionCache(b)
	if err != nil {
		return completionCache{}
	}

	if e.Now().Sub(info.ModTime()).Abs() > completeCacheTTL {
		o.Values = nil
	}
	return *o
}

func parseCompletionCache(b []byte) (*completionCache, error) {
	if len(b) > maxCompleteFile {
		return nil, errors.New("completion cache is too large")
	}
	var o completionCache
	if err := wire.StrictJSON(b, &o); err != nil {
		return nil, err
	}
	if o.Version != 1 {
		return nil, errors.New("unsupported completion cache version")
	}
	return &o, nil
}

// writeCompletionCache caches completions. Errors are ignored, because the next completion can
// query the fleet again.
func (e *Env) writeCompletionCache(path string, o completionCache) {
	if path == "" {
		return
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return
	}

	o.Version = 1
	b, err := json.Marshal(o)
	if err != nil || len(b) > maxCompleteFile {
		return
	}
	_ = private.Replace(path, b, 0o600) // best effort
}
