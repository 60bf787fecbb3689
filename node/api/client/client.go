// Package client is the operator's API client. It connects to a quorum member, authenticates
// once per connection, signs every mutation, and retries where that is safe.
//
// Invariants: nothing is sent until the host has presented a quorum certificate for the
// credential's fleet. A mutation is retried only with the same body and proof, so the fleet
// applies it at most once. Response sizes are limited.
//
// The package does not use the standard library's HTTPS support, because certificates identify
// nodes rather than DNS names, and the proof must be bound to the TLS connection before HTTP
// starts. It also defines the preamble and the error format, which the server shares.
package client

import (
	"cmp"
	"context"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/system/sshagent"
	"fleet/node/transport"
)

const (
	// ProofHeader carries the proof of a mutation, in base64url.
	ProofHeader = "Fleet-Proof"

	// ConsistencyHeader, set to ConsistencyStale, requests a read from the host's local state,
	// which works without a quorum. By default, a read includes every write acknowledged before it
	// started.
	ConsistencyHeader = "Fleet-Consistency"
	ConsistencyStale  = "stale"

	// LevelHeader is the newest feature level that the caller can read. Release 0.6.0 sends it only
	// with CreateBackup, DescribeDefinitions and GetTrust.
	LevelHeader = "Fleet-Feature-Level"

	// DigestHeader is the hex SHA-256 of a binary request body.
	DigestHeader = "Fleet-Digest"

	// AddressHeader has the address of a gateway's or console's client, for the audit trail.
	AddressHeader = "Fleet-Client-Address"

	// CommandHeader names the CLI command that caused a request, for the audit trail.
	CommandHeader = "Fleet-Command"

	// AttemptHeader makes CheckAccess return a negative result as a denial, and record it in the
	// audit trail.
	AttemptHeader = "Fleet-Attempt"

	// PathPrefix comes before the name of the operation.
	PathPrefix = "/v1/"

	// MaxResponse is the size of the largest response that a client reads, in bytes.
	MaxResponse = 8 << 20

	dialTimeout      = 5 * time.Second        // per address
	defaultTimeout   = 20 * time.Second       // per call, including retries
	dialStagger      = 250 * time.Millisecond // delay before also dialing the next address
	noQuorumTimeout  = 4 * time.Second        // total for the other voters, after one has reported no quorum
	firstBackoff     = 100 * time.Millisecond
	longestBackoff   = 2 * time.Second
	longestOperation = 3 * time.Minute // ChangeQuorum waits for log replication
	maxQuorum        = 5               // voter addresses taken from one response
	maxAddresses     = 16              // a client stops learning addresses when it has this many
	maxError         = 64 << 10        // bytes read of an error response
)

// Options configures a Client. The zero value suits most callers.
type Options struct {
	// Addresses overrides the credential's addresses.
	Addresses []string

	// Agent is the local agent, which forwards connections to a quorum member if the credential's
	// addresses are unreachable. There is no fallback if Agent is nil or Addresses is set.
	Agent *Local

	// Dial opens connections. The default is a net.Dialer.
	Dial transport.DialFunc

	// Now is the clock for certificates and proofs; nil is time.Now.
	Now func() time.Time

	// Timeout limits a call, including retries, if its context has no deadline. The default is 20 s.
	Timeout time.Duration

	// Stale serves reads from the host's local state, without contacting the quorum.
	Stale bool

	// Command is the value of CommandHeader, such as "param get". It must not contain arguments.
	Command string

	// KeepTrust is called to save each trust.json that is newer than SeenTrust, the newest one
	// that this machine has seen. Hosts that are not voters in the newest one are rejected. If
	// KeepTrust is nil and there is no trust floor, any host with a quorum certificate for the
	// fleet is accepted.
	KeepTrust func(root fleet.PublicKey, t *identity.Trust)
	SeenTrust []byte

	// TrustFloor is the oldest trust.json to accept. The credential's floor applies if it is higher.
	TrustFloor identity.TrustFloor

	// OnWeakTrust, if set, is called with identity.Trust.Weakness when the client accepts a
	// trust.json that neither a floor, SeenTrust nor the Agent vouches for.
	OnWeakTrust func(weakness string)

	// Renewed, if set, is called before each request. It returns the key of the
	// operator's latest login, or false to keep the current one.
	Renewed func() (identity.PrivateKey, bool)

	// Prefetch saves a round trip if the first call is a stale DescribeNodes with this request.
	// Open sends it together with the authentication, if SeenTrust lists the host as a voter.
	Prefetch *fleet.DescribeNodesRequest
}

// withDefaults fills in the unset options. floor is the credential's trust floor.
func (o Options) withDefaults(floor identity.TrustFloor) Options {
	if o.Now == nil {
		o.Now = time.Now
	}
	o.Timeout = cmp.Or(o.Timeout, defaultTimeout)
	if o.Dial == nil {
		o.Dial = new(net.Dialer).DialContext
	}

	if floor.Above(o.TrustFloor) {
		o.TrustFloor = floor
	}
	if o.KeepTrust == nil && o.TrustFloor.Above(identity.FirstTrustFloor) {
		o.KeepTrust = func(fleet.PublicKey, *identity.Trust) {} // turns verification on
	}
	return o
}

// Client calls one fleet as one operator. It is safe for concurrent use.
type Client struct {
	cred identity.Credential
	opts Options
	link atomic.Pointer[link] // the operator's current key, and the HTTP connections that use it

	prefetched atomic.Pointer[prefetched] // the response to Options.Prefetch

	timeReset atomic.Uint32 // as in the last Welcome

	mu        sync.Mutex // guards the fields below
	addresses []string   // most recently successful first
	node      fleet.NodeID
	quorum    []string                       // voter addresses from the last Welcome
	trust     *identity.Trust                // newest trust.json seen; initially nil
	root      fleet.PublicKey                // the fleet's first root key
	ahead     map[fleet.NodeID]time.Duration // fleet time minus the local clock, as reported by each voter
	binaries  map[fleet.NodeID]*Binary       // as each voter reported it
	askFrom   int                            // see AskFrom
	limited   bool                           // see Limited
}

// Open connects to a quorum member. On failure, the error lists the result for each address.
// A key in ssh-agent uses SSH_AUTH_SOCK by default. A key with a passphrase must be unlocked.
func Open(ctx context.Context, cred identity.Credential, opts Options) (*Client, error) {
	if cred.Key.Locked() {
		if cred.Key.Protection() != identity.BySSHAgent {
			return nil, fleet.Errorf(fleet.Denied, "the key of %s is encrypted with a passphrase", cred.Operator)
		}
		cred.Key = identity.AgentKey(cred.Key.Public(), sshagent.Agent{Socket: os.Getenv(sshagent.SocketVariable)})
	}

	opts = opts.withDefaults(cred.TrustFloor)
	c := &Client{cred: cred, opts: opts, addresses: initialAddresses(cred, opts)}
	if len(c.addresses) == 0 {
		return nil, fleet.Errorf(fleet.Invalid, "the credential of %s contains no address", cred.Operator).
			WithHint("specify a voter with --connect IP:PORT or FLEET_ADDRESS")
	}
	l := c.newLink(cred.Key)
	c.link.Store(l)

	// Dial now, so that connection errors surface before the first request. That request reuses
	// the connection.
	ctx, cancel := context.WithTimeout(ctx, opts.Timeout)
	defer cancel()

	// The request to prefetch reaches authenticate through the dial's context. It is only an
	// optimization, so one that cannot be encoded is skipped.
	if opts.Prefetch != nil {
		if body, err := encode(opts.Prefetch); err == nil {
			ctx = context.WithValue(ctx, prefetchKey{}, body)
		}
	}
	first, err := c.dial(ctx)
	if err != nil {
		return nil, err
	}
	l.ready <- first
	return c, nil
}

// initialAddresses returns the addresses to dial, in random order so that clients spread over the
// voters. The route through the local agent comes last.
func initialAddresses(cred identity.Credential, opts Options) []string {
	overridden := len(opts.Addresses) > 0
	addresses := slices.Clone(cred.Addresses)
	if overridden {
		addresses = slices.Clone(opts.Addresses)
	}
	rand.Shuffle(len(addresses), func(i, j int) { addresses[i], addresses[j] = addresses[j], addresses[i] })

	if !overridden && opts.Agent != nil && opts.Agent.socketExists() {
		addresses = append(addresses, throughAgent)
	}
	return addresses
}

// Close closes the connections.
func (c *Client) Close() { c.link.Load().close() }

// Fleet returns the fleet's ID.
func (c *Client) Fleet() fleet.ID { return c.cred.Fleet }

// FleetName returns the fleet's name.
func (c *Client) FleetName() string { return c.cred.Name }

// Operator returns the name of the credential's operator.
func (c *Client) Operator() fleet.OperatorName { return c.cred.Operator }

// KeyID identifies the key that signs the next request.
func (c *Client) KeyID() fleet.KeyID { return c.currentLink().key.Public().ID() }

// Node returns the quorum member that the client last connected to.
func (c *Client) Node() fleet.NodeID {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.node
}

// AskFrom returns the number of target hosts at which to prompt for confirmation, as
// configured on the last host connected to, or 0 if it is not set.
func (c *Client) AskFrom() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.askFrom
}

// Limited reports whether the operator's permissions came only from roles when the
// last connection was opened. Reads then return only what those roles allow.
func (c *Client) Limited() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.limited
}

// Quorum returns the voter addresses reported by the last host connected to.
func (c *Client) Quorum() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.quorum)
}
