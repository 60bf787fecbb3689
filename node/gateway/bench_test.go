package gateway

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/smithy-go/aws-http-auth/credentials"
	"github.com/aws/smithy-go/aws-http-auth/sigv4"

	"fleet/node/api/client"
	"fleet/node/devfleet"
	"fleet/node/fleet"
	"fleet/node/gateway/accesskey"
	"fleet/node/identity"
	"fleet/node/lib/awsjson"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/definitions"
	"fleet/node/operator/params"
	"fleet/node/operator/query"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/spec/definition"
)

// A postFunc sends a signed request to a gateway. result may be nil.
type postFunc = func(operation, body string, result any) error

// startGateway starts a gateway with one access key.
func startGateway(t testing.TB, connect func(context.Context) (*client.Client, error)) postFunc {
	key := &accesskey.Key{ID: "KEY", Secret: "secret", Connect: connect}
	return startGatewayWith(t, key, func(string) (*accesskey.Key, error) { return key, nil })
}

// startGatewayWith starts a gateway that looks up keys with find. Requests are signed with key.
func startGatewayWith(t testing.TB, key *accesskey.Key, find func(string) (*accesskey.Key, error)) postFunc {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	testcheck.NoError(t, err)
	served := make(chan error, 1)
	go func() {
		served <- Serve(t.Context(), l, Config{Key: find, Log: log.New(io.Discard, "", 0)})
	}()
	t.Cleanup(func() { testcheck.NoError(t, <-served) })
	signer := sigv4.New()
	return func(operation, body string, result any) error {
		r, _ := http.NewRequest(http.MethodPost, "http://"+l.Addr().String()+"/", strings.NewReader(body))
		r.Header.Set("X-Amz-Target", awsjson.TargetPrefix+operation)
		sum := sha256.Sum256([]byte(body))
		testcheck.NoError(t, signer.SignRequest(&sigv4.SignRequestInput{
			Request: r, PayloadHash: sum[:], Service: "ssm", Region: "us-east-1", Credentials: credentials.Credentials{AccessKeyID: key.ID, SecretAccessKey: key.Secret},
		}))
		res, err := http.DefaultClient.Do(r)
		if err != nil {
			return err
		}
		defer res.Body.Close()
		text, err := io.ReadAll(res.Body)
		if res.StatusCode != http.StatusOK {
			return fmt.Errorf("%s: %s", res.Status, text)
		}
		if err != nil || result == nil {
			return err
		}
		return json.Unmarshal(text, result)
	}
}

// BenchmarkGateway alternates between the operator library and the gateway, both connected to
// the same one of three voters, and reports the median latencies. Signing the request is included.
func BenchmarkGateway(b *testing.B) {
	f, err := devfleet.Start(b.Context(), devfleet.Options{Dir: b.TempDir(), Nodes: 20, Quorum: 3, Inventory: true, Logger: slog.New(slog.DiscardHandler)})
	testcheck.NoError(b, err)
	b.Cleanup(func() { f.Stop(context.Background()) })
	leader := slices.Index(f.Nodes(), f.Leader())
	for i, role := range []string{"leader", "follower"} {
		options := client.Options{Addresses: []string{f.Nodes()[(leader+i)%3].Address()}, KeepTrust: func(fleet.PublicKey, *identity.Trust) {}}
		b.Run(role, func(b *testing.B) {
			compare(b, string(f.Nodes()[10].ID()), func(ctx context.Context) (*client.Client, error) { return client.Open(ctx, f.Credential(), options) })
		})
	}
}

func compare(b *testing.B, host string, connect func(context.Context) (*client.Client, error)) {
	ctx := b.Context()
	api, err := connect(ctx)
	testcheck.NoError(b, err)
	defer api.Close()
	post := startGateway(b, connect)

	writes := 0
	put := func(name, typ string) error {
		writes++
		change := definitions.NewVersion(name, fmt.Append(nil, writes), map[string]string{definition.ParameterType: typ})
		_, err := params.Put(ctx, api, []client.Change{change}, params.PutOptions{})
		return err
	}
	get := func(path string, names ...string) func() error {
		return func() error { _, err := params.Get(ctx, api, path, names, true); return err }
	}
	var sent fleet.CommandID
	send := func() error {
		command := run.Document("AWS-RunShellScript", map[string][]string{"commands": {"true"}}, run.Options{})
		hosts, err := targets.Resolve(ctx, api, targets.Selector{Sets: []string{host}})
		if err == nil {
			_, err = command.Bind(ctx, api, hosts)
		}
		if err != nil {
			return err
		}
		accepted, err := command.Send(ctx, api)
		sent = fleet.CommandID(accepted.CommandId)
		return err
	}
	for i := range 10 {
		testcheck.NoError(b, put(fmt.Sprint("/app/p", i), definition.TypeString))
	}
	testcheck.NoError(b, put("/secret", definition.TypeSecureString))
	testcheck.NoError(b, send())
	invocation := fmt.Sprintf(`{"CommandId":%q,"InstanceId":%q}`, sent, host)
	direct := func(operation, body string) func() error {
		return func() error { return api.Call(ctx, operation, json.RawMessage(body), new(any)) }
	}

	hosts := func() error { _, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{}); return err }

	for _, c := range []struct {
		name, body string
		native     func() error
	}{
		{"GetParameter", `{"Name":"/app/p7"}`, get("", "/app/p7")},
		{"GetParameter,secret", `{"Name":"/secret","WithDecryption":true}`, get("", "/secret")},
		{"GetParametersByPath", `{"Path":"/app"}`, get("/app/")},
		{"PutParameter", `{"Name":"/app/p1","Value":"x","Overwrite":true}`, func() error { return put("/app/p1", definition.TypeString) }},
		{"DescribeInstanceInformation,hosts", `{"MaxResults":50}`, hosts},
		{"DescribeInstanceInformation,platforms", `{"MaxResults":50}`, func() error {
			_, err := query.Ask(ctx, api, fleet.QueryInventoryRequest{Query: "SELECT node_id, PlatformType, PlatformName, PlatformVersion FROM instance"})
			return errors.Join(err, hosts())
		}},
		{"GetCommandInvocation", invocation, direct("GetCommandInvocation", invocation)},
		{"SendCommand", fmt.Sprintf(`{"DocumentName":"AWS-RunShellScript","InstanceIds":[%q],"Parameters":{"commands":["true"]}}`, host), send},
	} {
		operation, _, _ := strings.Cut(c.name, ",")
		b.Run(c.name, func(b *testing.B) {
			var took [2][]time.Duration
			for b.Loop() {
				for i, call := range []func() error{c.native, func() error { return post(operation, c.body, nil) }} {
					if operation == "SendCommand" { // the previous command must not compete for the CPU
						time.Sleep(50 * time.Millisecond)
					}
					began := time.Now()
					testcheck.NoError(b, call())
					took[i] = append(took[i], time.Since(began))
				}
			}
			median := func(all []time.Duration) float64 { slices.Sort(all); return all[len(all)/2].Seconds() * 1000 }
			b.ReportMetric(median(took[0]), "native-ms")
			b.ReportMetric(median(took[1]), "gateway-ms")
			b.ReportMetric(median(took[1])/median(took[0]), "ratio")
		})
	}
}
