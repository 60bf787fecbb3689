package notifier

// A notification sends events to a sink, such as a webhook or a bucket. This file opens the sink,
// and selects what it gets for each line of the audit trail. Usually the notification's filter
// decides. A command can also ask for its own results to be sent: by naming the notification, or
// through the "destinations" of SSM, which are a topic for events and a bucket for output.

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"fleet/node/cluster/statewriter"
	"fleet/node/feature/events"
	"fleet/node/feature/sinks"
	"fleet/node/fleet"
	"fleet/node/spec/notification"
	"fleet/raftfsm/state"
)

// route is a notification that is ready to send.
type route struct {
	key     string // changes whenever the route must be rebuilt
	name    string
	version uint32
	config  *fleet.Notification // with the values of secrets
	filter  *notification.Filter

	revealsSecret bool  // see notification.RevealsSecret
	since         int64 // when the notification or one of its secrets last changed

	sink     sinks.Sink
	uploader Uploader // nil unless the sink is a bucket

	inventory    InventorySync // nil unless the bucket gets the inventory
	inventoryDue time.Time

	// The state snapshot and the notification's owner, as of the last call to resolve.
	store *state.Store
	owner *fleet.Operator
}

// resolve checks the owner's permissions and decrypts the secrets. It returns old if that is
// still current.
func (n *Notifier) resolve(store *state.Store, name string, old *route) (*route, error) {
	version := store.Newest(fleet.NotificationType, name)
	if version == nil {
		return nil, fleet.Errorf(fleet.NotFound, "notification %.140q not found", name)
	}
	p, err := statewriter.PermitNotification(store.View, version, n.host.Stamp().UnixNano())
	if err != nil {
		return nil, err
	}

	confined := statewriter.IsConfined(p.Owner)

	// Each new version of the notification or of a secret has a new log index, and so changes the key.
	key := fmt.Sprint(version.Index, confined)
	for _, reference := range slices.Sorted(maps.Keys(p.Secrets)) {
		key += fmt.Sprint(" ", p.Secrets[reference].Version.Index)
	}
	if old != nil && old.key == key {
		old.store = store
		old.owner = p.Owner
		return old, nil
	}

	r, err := n.newRoute(store, name, version, p)
	if err != nil {
		return nil, err
	}
	r.key = key
	if err := statewriter.CheckReach(r.config, p.Owner); err != nil { // a secret can hold the URL
		return nil, err
	}

	cfg := sinks.Config{Notification: *r.config, Name: name, Fleet: store.Fleet().Name, Confined: confined}
	if r.sink, err = n.cfg.NewSink(cfg); err != nil {
		return nil, err
	}
	if r.config.S3 != nil {
		if r.uploader, err = n.cfg.NewUploader(cfg); err != nil {
			r.sink.Close()
			return nil, err
		}
		if r.config.S3.Inventory {
			r.inventory = n.cfg.NewInventorySync(r.uploader)
		}
	}
	return r, nil
}

// newRoute returns a route with the values of its secrets, but without a sink.
func (n *Notifier) newRoute(store *state.Store, name string, version *fleet.DefinitionVersion,
	p *statewriter.PermittedNotification) (*route, error) {
	filter, err := notification.NewFilter(p.Notification)
	if err != nil {
		return nil, err
	}

	r := &route{name: name, version: version.N, config: p.Notification, filter: filter, store: store, owner: p.Owner}
	r.revealsSecret = notification.RevealsSecret(r.config)
	r.since = version.Stamp
	for _, secret := range p.Secrets {
		r.since = max(r.since, secret.Version.Stamp)
	}
	return r, n.decryptSecrets(store, p)
}

// decryptSecrets replaces the references to secrets in p.Notification with their values.
func (n *Notifier) decryptSecrets(store *state.Store, p *statewriter.PermittedNotification) error {
	for _, field := range notification.SecretFields(p.Notification) {
		secret, isReference := p.Secrets[*field]
		if !isReference {
			continue
		}
		value, err := n.cfg.OpenSecret(secret.Name, store.DefinedContent(secret.Version.Content))
		if err != nil {
			return err
		}
		*field = strings.TrimRight(string(value), "\r\n") // a secret from a file ends in a newline
	}
	return nil
}

func (r *route) close() {
	if r == nil {
		return
	}
	r.sink.Close()
	if r.uploader != nil {
		r.uploader.Close()
	}
}

// batchesEvents reports whether the sink is chat or mail, which batch events into digests.
func (r *route) batchesEvents() bool {
	return r.config.Slack != nil || r.config.Teams != nil || r.config.Mail != nil
}

// An item is one thing to deliver: an event, or an upload that the event stands for.
type item struct {
	*events.Event
	upload bool
	prefix string // of an upload's keys

	requested bool // the command itself asks for this upload
}

type itemID struct {
	event, prefix string
	upload        bool
}

func (i item) id() itemID { return itemID{i.ID, i.prefix, i.upload} }

// items returns what to deliver for the events of one line.
func (r *route) items(all []events.Event) (items []item) {
	for i := range all {
		e := &all[i]
		// An upcoming window is announced once for each lead time that any notification has. Skip
		// the announcements that are meant for other notifications.
		if e.DetailType == events.TypeUpcoming && e.Text("lead") != notification.Lead(r.config).String() {
			continue
		}

		var c *fleet.Command
		if isFromLog(e) && (e.DetailType == events.TypeCommand || e.DetailType == events.TypeInvocation) {
			c = r.store.Command(fleet.CommandID(e.Record.Target))
		}
		to := r.destinations(c)

		if r.uploader != nil {
			switch e.Record.Action {
			case fleet.ActionHostResult:
				if isFromLog(e) && e.Host != "" {
					items = append(items, r.outputUploads(e, c, to)...)
				}
			case fleet.ActionEndSession:
				if r.config.S3.Recordings && i == 0 { // once for the line, however many events it has
					items = append(items, item{Event: e, upload: true})
				}
			}
		}

		if r.isRequestedByCommand(e, to) || r.filter.Matches(&e.Event) {
			items = append(items, item{Event: e})
		}
	}
	return items
}

// isFromLog reports whether every voter derived an event from the Raft log. Any other event is the
// report of a single voter, which is not trusted with the results of commands.
func isFromLog(e *events.Event) bool { return e.Record.Voter == "" }

// isRequestedByCommand reports whether the event's command selects this notification, by name or
// as its topic.
func (r *route) isRequestedByCommand(e *events.Event, to notification.Destinations) bool {
	if isFromLog(e) && e.Record.Action == fleet.ActionEndCommand {
		names := strings.Split(e.Record.Detail["Notify"], ",")
		if slices.Contains(names, r.name) {
			return true
		}
	}

	topic := to.NotificationConfig
	isInvocation := e.DetailType == events.TypeInvocation
	return topic.Name() == r.name && topic.Wants(isInvocation, e.Text("status"))
}

// outputUploads returns the uploads of one host's output: one to the notification's own location,
// and one to the location that the command requested, if each applies. c can be nil.
func (r *route) outputUploads(e *events.Event, c *fleet.Command, to notification.Destinations) (uploads []item) {
	namedByCommand := c != nil && slices.Contains(c.Notify, r.name)
	own := r.config.S3.Output || namedByCommand
	if own {
		requested := namedByCommand || to.Uploads(r.config)
		uploads = append(uploads, item{Event: e, upload: true, requested: requested})
	}

	// A command's prefix only adds a copy. Otherwise its sender could keep the output out of the
	// notification's own location. Cleaning the prefix as an absolute path removes any "..".
	prefix := strings.TrimPrefix(path.Clean("/"+to.OutputS3KeyPrefix), "/")
	duplicate := own && prefix == ""
	if to.Uploads(r.config) && !duplicate {
		uploads = append(uploads, item{Event: e, upload: true, prefix: prefix, requested: true})
	}
	return uploads
}

// destinations returns those of a command, or of the task or association that sent it. c can be nil.
func (r *route) destinations(c *fleet.Command) (none notification.Destinations) {
	if c == nil {
		return none
	}
	e := r.store.Execution(c.Execution)
	if e == nil || e.Type == fleet.RunbookType { // a runbook's step puts its own in the command
		return notification.ParseDestinations(c.Destinations)
	}

	// A window stores destinations in an annotation for each task. An association has a single one.
	task := ""
	i := slices.IndexFunc(e.Steps, func(s fleet.ExecutionStep) bool { return s.Command == c.ID })
	if i >= 0 && e.Type == fleet.WindowType {
		task = e.Steps[i].Task
	}
	if d := r.store.Definition(e.Type, e.Name); d != nil {
		return notification.ParseDestinations(d.Annotation(notification.DestinationsKey(task)))
	}
	return none
}
