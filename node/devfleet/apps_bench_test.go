package devfleet

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/cluster/enrollment"
	"fleet/node/feature/paramendpoint"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/secrets"
	"fleet/node/spec/definition"
	"fleet/node/transport"
)

// parameters is a fleet of three voters with twenty parameters, one of them a secret,
// that every host may read.
func parameters(b *testing.B, address string) (*Fleet, *client.Client) {
	b.Helper()
	f, err := Start(b.Context(), Options{
		Dir: filepath.Join(b.TempDir(), "fleet"), Nodes: 3, Quorum: 3, Parameters: address,
		Progress: func(string) {}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = f.Stop(context.Background()) }) // the measurement is already complete
	c, err := client.Open(b.Context(), f.Credential(), client.Options{KeepTrust: func(fleet.PublicKey, *identity.Trust) {}})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(c.Close)
	key, err := c.SecretKey(b.Context())
	if err != nil {
		b.Fatal(err)
	}
	var changes []client.Change
	for i := range 20 {
		changes = append(changes, client.Change{DefineItem: fleet.DefineItem{Name: fmt.Sprintf("/app/p%d", i)}, Content: []byte("postgres://db1/app")})
	}
	changes[0].Attributes = map[string]string{definition.ParameterType: definition.TypeSecureString, definition.ParameterKey: fmt.Sprint(key.N)}
	if changes[0].Content, err = secrets.Seal(key, changes[0].Name, changes[0].Content); err != nil {
		b.Fatal(err)
	}
	if _, err := c.Define(b.Context(), definition.Parameter, changes); err != nil {
		b.Fatal(err)
	}
	grant := (&fleet.ReadGrant{Readers: []fleet.Reader{{}}}).Encode()
	if _, err := c.Define(b.Context(), fleet.GrantType, []client.Change{{DefineItem: fleet.DefineItem{Name: "/app"}, Content: grant}}); err != nil {
		b.Fatal(err)
	}
	return f, c
}

// BenchmarkParameterReads measures the read throughput of one host's SSM parameter endpoint.
// If ETCD is the path of an etcd binary, it also measures linearizable HTTP reads of as many
// keys from a single etcd server.
func BenchmarkParameterReads(b *testing.B) {
	const address = "127.0.0.1:778"
	parameters(b, address)
	b.Run("host", func(b *testing.B) {
		readAll(b, "http://"+address+"/", http.Header{
			"X-Amz-Target": {"AmazonSSM.GetParameter"}, "Authorization": {"AWS4-HMAC-SHA256 Credential=any"}, "Content-Type": {"application/x-amz-json-1.1"},
		}, `{"Name":"/app/p7"}`)
	})
	b.Run("etcd", func(b *testing.B) {
		if os.Getenv("ETCD") == "" {
			b.Skip("ETCD names no etcd")
		}
		const at = "http://127.0.0.1:23790"
		etcd := exec.CommandContext(b.Context(), os.Getenv("ETCD"), "--data-dir", b.TempDir(), "--listen-client-urls", at, "--advertise-client-urls", at,
			"--listen-peer-urls", "http://127.0.0.1:23800", "--initial-advertise-peer-urls", "http://127.0.0.1:23800", "--initial-cluster", "default=http://127.0.0.1:23800")
		if err := etcd.Start(); err != nil {
			b.Fatal(err)
		}
		defer etcd.Wait()         //nolint:errcheck // it is killed
		defer etcd.Process.Kill() //nolint:errcheck // as said
		key := base64.StdEncoding.EncodeToString([]byte("/app/p7"))
		body := fmt.Sprintf(`{"key":%q,"value":%q}`, key, base64.StdEncoding.EncodeToString([]byte("postgres://db1/app")))
		for try := 0; post(at+"/v3/kv/put", nil, body) != nil; try++ {
			if try == 100 {
				b.Fatal("etcd takes no key")
			}
			time.Sleep(100 * time.Millisecond)
		}
		readAll(b, at+"/v3/kv/range", nil, fmt.Sprintf(`{"key":%q}`, key))
	})
}

var reader = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 100}}

func post(url string, header http.Header, body string) error {
	req, err := http.NewRequest(http.MethodPost, url, strings.NewReader(body))
	if err != nil {
		return err
	}
	if header != nil {
		req.Header = header.Clone()
	}
	res, err := reader.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	answer, err := io.ReadAll(res.Body)
	if err == nil && res.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", res.Status, answer)
	}
	return err
}

// readAll reads from eight applications at once.
func readAll(b *testing.B, url string, header http.Header, body string) {
	b.Helper()
	b.SetParallelism(4)
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if err := post(url, header, body); err != nil {
				b.Error(err)
				return
			}
		}
	})
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "reads/s")
}

// starting simulates the parameter reader of a newly started host, with its own key,
// certificate and address.
type starting struct {
	dir    string
	id     *enrollment.Identity
	node   fleet.NodeID
	voters []fleet.NodeID
	rpc    *rpc.Client
}

func (h *starting) ID() fleet.NodeID         { return h.node }
func (h *starting) Key() identity.PrivateKey { return h.id.Key }
func (h *starting) Voters() []fleet.NodeID   { return h.voters }
func (h *starting) RPC() *rpc.Client         { return h.rpc }
func (h *starting) File(name string) string  { return filepath.Join(h.dir, name) }
func (h *starting) Log(string) *slog.Logger  { return slog.New(slog.DiscardHandler) }
func (h *starting) Now() time.Time           { return time.Now() }
func (h *starting) Left() bool               { return false }

// BenchmarkHostsStart simulates applications starting on 3,000 hosts at once, as after a power
// failure. Each host has an empty cache and reads 20 parameters: it queries a voter over the
// heartbeat connection and stores the encrypted response on disk. Failed reads are retried
// immediately.
func BenchmarkHostsStart(b *testing.B) {
	const hosts, batch = 3000, 1000 // batch is an activation's maximum registration limit
	f, c := parameters(b, "")
	if limit, err := allowFiles(5 * hosts); err != nil || limit < 5*hosts {
		b.Skipf("%d open files are too few: %v", limit, err)
	}
	addrs, voters := map[fleet.NodeID]string{}, []fleet.NodeID{}
	for _, n := range f.Nodes() {
		addrs[n.ID()], voters = n.Address(), append(voters, n.ID())
	}
	all := make([]*starting, hosts)
	failures := make([]error, hosts)
	each := func(atOnce int, do func(i int) error) {
		b.Helper()
		slots := make(chan struct{}, atOnce)
		var wg sync.WaitGroup
		for i := range hosts {
			slots <- struct{}{}
			wg.Go(func() {
				defer func() { <-slots }()
				failures[i] = do(i)
			})
		}
		wg.Wait()
		if err := errors.Join(failures...); err != nil {
			b.Fatal(err)
		}
	}
	var tokens []identity.JoinToken
	for range hosts / batch {
		token, err := f.Token(b.Context(), c, batch)
		if err != nil {
			b.Fatal(err)
		}
		tokens = append(tokens, token)
	}
	dir := b.TempDir()
	ip := func(i int) string { return fmt.Sprintf("127.1.%d.%d", i/250, i%250+1) }
	each(joinsAtOnce, func(i int) error {
		h := &starting{dir: filepath.Join(dir, fmt.Sprintf("h%d", i)), voters: voters}
		all[i] = h
		o := enrollment.JoinOptions{DataDir: h.dir, Token: tokens[i/batch], NodeName: fmt.Sprintf("h%d", i), Advertise: ip(i) + ":7790", Now: time.Now}
		err := retry(b.Context(), func() error {
			joined, err := enrollment.Join(b.Context(), o)
			if err == nil {
				h.node = joined.Node
			}
			return err
		})
		if err != nil {
			return err
		}
		d, _, err := enrollment.OpenDir(h.dir)
		if err == nil {
			h.id, err = d.LoadIdentity(enrollment.Agent)
		}
		return err
	})
	var took []time.Duration
	var again atomic.Int64
	for b.Loop() {
		b.StopTimer()
		for i, h := range all {
			cert := h.id.TLS()
			h.rpc = rpc.NewClient(func(ctx context.Context, to fleet.NodeID, role fleet.Role) (net.Conn, error) {
				return dialTLSFrom(ctx, &net.TCPAddr{IP: net.ParseIP(ip(i))}, addrs[to], transport.RPC, role.String()+"."+string(to), &cert)
			})
		}
		each(joinsAtOnce, func(i int) error {
			first := voters[i%len(voters)]
			return retry(b.Context(), func() error {
				_, err := rpc.MethodHeartbeat.Call(b.Context(), all[i].rpc, rpc.QuorumHost(first), &rpc.HeartbeatRequest{Version: "x"})
				return err
			})
		})
		times := make([]time.Duration, hosts)
		b.StartTimer()
		began := time.Now()
		each(hosts, func(i int) error {
			a := paramendpoint.New(all[i], "", "")
			for p := 0; p < 20; {
				if _, err := a.Secret(b.Context(), fmt.Sprintf("/app/p%d", p), 1); fleet.KindOf(err) == fleet.Unavailable && time.Since(began) < 3*time.Minute {
					again.Add(1)
				} else if err != nil {
					return err
				} else {
					p++
				}
			}
			times[i] = time.Since(began)
			return nil
		})
		b.StopTimer()
		took = append(took, times...)
		for _, h := range all {
			if err := errors.Join(h.rpc.Close(), os.Remove(h.File("parameters.sealed"))); err != nil {
				b.Fatal(err)
			}
		}
		b.StartTimer()
	}
	slices.Sort(took)
	b.ReportMetric(took[len(took)/2].Seconds(), "p50-s")
	b.ReportMetric(took[len(took)*99/100].Seconds(), "p99-s")
	b.ReportMetric(took[len(took)-1].Seconds(), "last-s")
	b.ReportMetric(float64(again.Load())/float64(len(took)), "repeats/host")
}
