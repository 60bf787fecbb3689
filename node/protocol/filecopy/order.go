package filecopy

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"strconv"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
)

// CodeRetry is the exit code of a step that another attempt may resume (EX_TEMPFAIL).
const CodeRetry = 75

// Order is the parameters of a copy or collection.
type Order struct {
	ClientKey fleet.PublicKey
	Rate      int64 // see Uplink
	Timeout   time.Duration

	Sources []string // to collect; paths or patterns

	Store bool // the files are named by their SHA-256, and go to the hosts' stores (package filestore)

	Destination, Owner, Mode string
	Manifest                 fleet.Digest
	Route                    Route
	Rules
}

// Rules are the options that a copy to hosts shares with rsync.
type Rules struct {
	Exclude        []string // patterns of files that are neither copied nor deleted
	Delete, DryRun bool
}

// Client stands for the operator's client among the senders.
const Client fleet.NodeID = "client"

// Command returns the built-in document and its parameters. Defaults are left out, because a
// role may not allow them.
func (o *Order) Command() (name string, parameters map[string][]string) {
	name = document.Collect
	parameters = map[string][]string{"source": o.Sources}
	if o.Sources == nil {
		name = document.Copy
		parameters = map[string][]string{
			"destination": {o.Destination},
			"owner":       {o.Owner},
			"mode":        {o.Mode},
			"manifest":    {o.Manifest.String()},
			"route":       o.Route.encode(),
		}
	}
	if o.Store {
		name = document.StoreFiles
	}

	if o.Delete { // otherwise only the client needs the patterns
		parameters["delete"] = []string{"true"}
		parameters["exclude"] = o.Exclude
	}
	if o.DryRun {
		parameters["dryRun"] = []string{"true"}
	}
	parameters["clientKey"] = []string{o.ClientKey.Text()}
	if o.Rate > 0 {
		parameters["bytesPerSecond"] = []string{strconv.FormatInt(o.Rate, 10)}
	}
	if seconds := int64(o.Timeout / time.Second); seconds > 0 {
		parameters["executionTimeout"] = []string{strconv.FormatInt(seconds, 10)}
	}

	maps.DeleteFunc(parameters, func(_ string, values []string) bool {
		blank := len(values) == 1 && values[0] == ""
		return len(values) == 0 || blank
	})
	return name, parameters
}

// ParseOrder reads the inputs of a step. It is the inverse of Order.Command.
func ParseOrder(step *document.Step) (*Order, error) {
	text := func(name string) string {
		s, _ := step.Inputs[name].(string)
		return s
	}
	list := func(name string) (texts []string) {
		items, _ := step.Inputs[name].([]any)
		for _, item := range items {
			texts = append(texts, fmt.Sprint(item))
		}
		return texts
	}

	o := &Order{Sources: list("source"), Destination: text("destination"), Owner: text("owner"), Mode: text("mode")}
	var keyErr, timeoutErr, rateErr error
	o.ClientKey, keyErr = fleet.ParsePublicKey(text("clientKey"))
	o.Timeout, timeoutErr = step.Timeout()
	o.Rate, rateErr = strconv.ParseInt(text("bytesPerSecond"), 10, 64)

	var deleteErr, dryRunErr error
	if step.Action == document.ActionCopyV2 {
		o.Exclude = list("exclude")
		o.Delete, deleteErr = strconv.ParseBool(text("delete"))
		o.DryRun, dryRunErr = strconv.ParseBool(text("dryRun"))
	}

	paths := o.Sources
	var manifestErr, routeErr error
	if step.Action != document.ActionCollect {
		paths = []string{o.Destination}
		o.Manifest, manifestErr = fleet.ParseDigest(text("manifest"))
		o.Route, routeErr = parseRoute(list("route"))
		if o.Manifest.IsZero() {
			return nil, errors.New("the input manifest must be a digest")
		}
	}

	o.Store = step.Action == document.ActionStoreFiles
	if o.Store { // the host chooses the destination
		paths = nil
	}
	for _, path := range paths {
		if !filepath.IsAbs(path) {
			return nil, fmt.Errorf("%.100q is not an absolute path on this host", path)
		}
	}
	return o, errors.Join(keyErr, timeoutErr, rateErr, manifestErr, routeErr, deleteErr, dryRunErr)
}
