package cmdenv

import (
	"context"
	"flag"
	"io"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/credentials"
	"fleet/node/operator/definitions"
	"fleet/node/system/sshagent"
	"fleet/raftfsm/entry"
)

// This file completes names by querying the fleet, and caches them for a few seconds. Hosts
// and labels come from the local agent instead, unless roles limit the credential.

// A Source lists candidates that the caller can read from the fleet.
type Source struct {
	Key   string // cache key
	Valid func(string) bool
	Ask   func(context.Context, *client.Client) ([]string, error) // returns values in the format of WithDescription
}

var oneLine = strings.NewReplacer("\t", " ", "\n", " ", "\r", " ")

// WithDescription joins a candidate and its description.
func WithDescription(value, about string) string { return value + "\t" + oneLine.Replace(about) }

// ValidatorFor returns a predicate that reports whether parse accepts a string.
func ValidatorFor[T any](parse func(string) (T, error)) func(string) bool {
	return func(value string) bool {
		_, err := parse(value)
		return err == nil
	}
}

// ValidName reports whether value is a valid definition name, optionally followed by "=".
func ValidName(value string) bool {
	return entry.CheckDefinitionName(strings.TrimSuffix(value, "=")) == nil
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
	// morePagesTimeout is the extra time that completion allows for fetching more pages of hosts once
	// the first has arrived.
	morePagesTimeout = 2 * time.Second

	maxOffered = fleet.MaxHosts // candidates

	hostIDPrefix = "mi-"
)

// safeWord matches words without characters that are special to bash, zsh or fish. Name
// validation is not enough, because it may allow more characters in the future.
var safeWord = OnFirstUse(`^[a-zA-Z0-9/][a-zA-Z0-9_.:/=@+-]{0,260}$`)

// OnFirstUse compiles a pattern when it is needed, not at each start.
func OnFirstUse(pattern string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(pattern) })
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
		isID := strings.HasPrefix(value, hostIDPrefix)
		wantsID := strings.HasPrefix(typed, hostIDPrefix)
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
//
// The local agent lists all hosts, including those that the caller's roles hide. Only a voter knows
// whether the caller has such roles, so lookup connects even if the agent has responded, and caches
// what it learns. Completion cannot print errors, so after one it uses the values that it has.
func (comp *Completer) lookup(ctx context.Context, s Source) []string {
	c, err := comp.lineContext(ctx)
	if err != nil {
		return nil
	}
	local := comp.localValues(ctx, c, s.Key)

	cred, path, err := comp.Credential(c)
	if err != nil {
		return local
	}
	file := comp.completionCachePath(cred)
	cache := comp.readCompletionCache(file)

	// A key in ssh-agent stays locked, unless the user lets completion sign with it.
	if cred.Key.Protection() == identity.BySSHAgent && comp.Getenv("FLEET_COMPLETE_WITH_AGENT") == "1" {
		cred.Key = identity.AgentKey(cred.Key.Public(), sshagent.Agent{Socket: comp.Getenv(sshagent.SocketVariable)})
	}

	// A locked key would prompt: for its passphrase, or in ssh-agent for a confirmation.
	_, cached := cache.Values[s.Key]
	if cached || cred.Key.Locked() {
		return cache.choose(s.Key, local)
	}

	api, err := comp.openStale(ctx, c, cred, path)
	if k := fleet.KindOf(err); k == fleet.Denied || k == fleet.Unauthenticated {
		return nil // a rejected credential gets nothing, not even the local values
	}
	if err != nil {
		return cache.choose(s.Key, local)
	}
	defer api.Close()

	updated := s.askIfNeeded(ctx, api, local)
	comp.writeCompletionCache(file, updated)
	return updated.choose(s.Key, local)
}

// askIfNeeded returns the new content of the cache. It asks the voter for values only if the local
// agent has none, or if roles limit the credential. After an error, the result has no values.
func (s Source) askIfNeeded(ctx context.Context, api *client.Client, local []string) completionCache {
	cache := completionCache{Limited: api.Limited()}
	if local != nil && !cache.Limited {
		return cache
	}

	if values, err := s.Ask(ctx, api); err == nil {
		cache.Values = map[string][]string{s.Key: values}
	}
	return cache
}

// choose returns the local agent's values if there are any, or else the cached ones. A credential that
// is known to be limited gets only the cached ones, because the agent lists hosts regardless of roles.
func (c completionCache) choose(kind string, local []string) []string {
	if local != nil && !c.Limited {
		return local
	}
	return c.Values[kind]
}

// lineContext returns a context with the connection flags typed so far.
func (comp *Completer) lineContext(ctx context.Context) (*cli.Context, error) {
	set := flag.NewFlagSet(CompleteCommand, flag.ContinueOnError)
	set.SetOutput(io.Discard)
	for _, f := range Flags(ClientFlags(), SocketFlag()) {
		if err := f.Apply(set); err != nil {
			return nil, err
		}
		name := f.Names()[0]
		if value := comp.Given[name]; value != "" {
			if err := set.Set(name, value); err != nil {
				return nil, err
			}
		}
	}

	c := cli.NewContext(cli.NewApp(), set, nil)
	c.Context = ctx
	return c, nil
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
