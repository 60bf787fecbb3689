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
	switch {
	case o.Store:
		name = document.StoreFiles
		parameters = o.deliveryParameters()
	case o.Sources != nil:
		name = document.Collect
		parameters = map[string][]string{"source": o.Sources}
	default:
		name = document.Copy
		parameters = o.deliveryParameters()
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

// deliveryParameters returns the parameters of an order that sends files to hosts.
func (o *Order) deliveryParameters() map[string][]string {
	return map[string][]string{
		"destination": {o.Destination},
		"owner":       {o.Owner},
		"mode":        {o.Mode},
		"manifest":    {o.Manifest.String()},
		"route":       o.Route.encode(),
	}
}

// ParseOrder reads the inputs of a step. It is the inverse of Order.Command.
func ParseOrder(step *document.Step) (*Order, error) {
	o := &Order{
		Sources:     listInput(step, "source"),
		Destination: textInput(step, "destination"),
		Owner:       textInput(step, "owner"),
		Mode:        textInput(step, "mode"),
	}

	var err error
	switch step.Action {
	case document.ActionCollect:
		err = checkAbsolute(o.Sources...)
	case document.ActionStoreFiles: // the host chooses the destination
		o.Store = true
		err = o.readDelivery(step)
	default:
		err = o.readCopy(step)
	}
	if err != nil {
		return nil, err
	}

	if err := o.readConnection(step); err != nil {
		return nil, err
	}
	return o, nil
}

// readCopy reads the inputs of a copy to a path on the hosts.
func (o *Order) readCopy(step *document.Step) (err error) {
	if err := o.readDelivery(step); err != nil {
		return err
	}
	if err := checkAbsolute(o.Destination); err != nil {
		return err
	}
	if step.Action != document.ActionCopyV2 {
		return nil // the first version has no Rules
	}

	o.Exclude = listInput(step, "exclude")
	o.Delete, err = strconv.ParseBool(textInput(step, "delete"))
	if err != nil {
		return err
	}
	o.DryRun, err = strconv.ParseBool(textInput(step, "dryRun"))
	return err
}

// readDelivery reads which files a host receives, and from whom.
func (o *Order) readDelivery(step *document.Step) (err error) {
	o.Manifest, err = fleet.ParseDigest(textInput(step, "manifest"))
	if err != nil || o.Manifest.IsZero() {
		return errors.New("the input manifest must be a digest")
	}
	o.Route, err = parseRoute(listInput(step, "route"))
	return err
}

// readConnection reads the inputs that every order has: the client's key, and the limits.
func (o *Order) readConnection(step *document.Step) (err error) {
	o.ClientKey, err = fleet.ParsePublicKey(textInput(step, "clientKey"))
	if err != nil {
		return err
	}
	o.Timeout, err = step.Timeout()
	if err != nil {
		return err
	}
	o.Rate, err = strconv.ParseInt(textInput(step, "bytesPerSecond"), 10, 64)
	return err
}

func checkAbsolute(paths ...string) error {
	for _, path := range paths {
		if !filepath.IsAbs(path) {
			return fmt.Errorf("%.100q is not an absolute path on this host", path)
		}
	}
	return nil
}

// textInput returns a step's input, or "" if it is missing or is not a string.
func textInput(step *document.Step, name string) string {
	text, _ := step.Inputs[name].(string)
	return text
}

// listInput returns a step's input, or nil if it is missing or is not a list.
func listInput(step *document.Step, name string) (texts []string) {
	items, _ := step.Inputs[name].([]any)
	for _, item := range items {
		texts = append(texts, fmt.Sprint(item))
	}
	return texts
}
