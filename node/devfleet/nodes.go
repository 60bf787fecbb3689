package devfleet

// This file enrolls and starts the nodes, which are numbered from 1. Node 1 initializes the fleet,
// and the others join it with a token. Each node's port is bound before it enrolls, because
// enrollment records its address.

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"fleet/node"
	"fleet/node/api/client"
	"fleet/node/cluster/enrollment"
	"fleet/node/feature/sessionbroker"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/ssm"
	"fleet/node/system/process"
	"fleet/node/transport"
	"fleet/node/trust/ops"
)

func nodeName(i int) string { return fmt.Sprintf("node%02d", i) }

func (f *Fleet) dataDir(i int) string { return filepath.Join(f.opts.Dir, nodeName(i)) }

// parseNodeIndex is the inverse of nodeName. It returns 0 for any other name.
func parseNodeIndex(name string) int {
	i, err := strconv.Atoi(strings.TrimPrefix(name, "node"))
	if err != nil {
		return 0
	}
	return i
}

// maxTasks bounds the processes of each command of a node.
const maxTasks = 4096

// bootstrap initializes and starts node 1.
func (f *Fleet) bootstrap(ctx context.Context) error {
	port, err := f.bindPort()
	if err != nil {
		return err
	}
	result, err := enrollment.Init(ctx, enrollment.InitOptions{
		DataDir:        f.dataDir(1),
		Name:           f.opts.Name,
		RootKeyPath:    f.root,
		NodeName:       nodeName(1),
		Advertise:      port.addr(),
		Operator:       "dev",
		CredentialPath: filepath.Join(f.opts.Dir, "credential"),
		Now:            time.Now,
	})
	if err != nil {
		return errors.Join(err, port.close())
	}
	f.cred = result.Credential

	n, err := f.start(ctx, 1, port)
	if err != nil {
		return err
	}
	if err := f.waitReady(ctx, n); err != nil {
		return err
	}
	f.opts.Progress("founded by " + n.Name())
	return nil
}

// start starts an enrolled node.
func (f *Fleet) start(ctx context.Context, i int, port *port) (*node.Node, error) {
	inventory := ""
	if f.opts.Inventory {
		inventory = filepath.Join(f.dataDir(i), "inventory")
	}
	parameters := ""
	if i == 1 {
		parameters = f.opts.Parameters
	}

	n, err := node.New(node.Config{
		Parameters:     parameters,
		DataDir:        f.dataDir(i),
		Inventory:      inventory,
		Advertise:      port.addr(),
		Listener:       port.tcp,
		Packet:         port.udp,
		Socket:         filepath.Join(f.dataDir(i), "fleet.sock"),
		Version:        f.opts.Version,
		Starter:        f.opts.Starter,
		Logger:         f.opts.Logger.With("host", nodeName(i)),
		Timing:         *f.opts.Timing,
		AskFrom:        f.opts.AskFrom,
		Cgroups:        f.cgroups,
		Limits:         process.Limits{Tasks: maxTasks},
		Sessions:       sessionbroker.Policy{Auditors: f.opts.Auditors},
		InventoryTypes: f.opts.InventoryTypes,
		Home:           f.opts.Home,
		PatchRoot:      f.opts.PatchRoot,
		Program:        f.opts.Program,
	})
	if err != nil {
		return nil, errors.Join(err, port.close())
	}

	// Register the node first, so that Stop also covers one that fails to start.
	f.mu.Lock()
	f.nodes = append(f.nodes, n)
	f.mu.Unlock()
	return n, n.Start(ctx)
}

func (f *Fleet) waitReady(ctx context.Context, n *node.Node) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout+time.Duration(f.opts.Nodes)*time.Second)
	defer cancel()
	select {
	case <-n.Ready():
		return nil
	case <-n.Done():
		return fmt.Errorf("%s stopped: %w", n.Name(), n.Err())
	case <-ctx.Done():
		return fmt.Errorf("%s has not reached the quorum: %w", n.Name(), context.Cause(ctx))
	}
}

// joinAll enrolls and starts nodes 2 to N, a few at a time.
func (f *Fleet) joinAll(ctx context.Context, c *client.Client) error {
	token, err := f.Token(ctx, c, f.opts.Nodes-1)
	if err != nil {
		return fmt.Errorf("activation: %w", err)
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var wg sync.WaitGroup
	slots := make(chan struct{}, joinsAtOnce)
	failures := make([]error, f.opts.Nodes+1)
	for i := 2; i <= f.opts.Nodes; i++ {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			if err := f.join(ctx, i, token); err != nil {
				failures[i] = fmt.Errorf("%s: %w", nodeName(i), err)
				cancel()
			}
		})
	}
	wg.Wait()

	if err := errors.Join(failures...); err != nil {
		return err
	}
	f.opts.Progress(fmt.Sprintf("%d nodes joined", f.opts.Nodes-1))
	return nil
}

// Token creates an activation for limit hosts (at most 1,000) and returns its join token.
func (f *Fleet) Token(ctx context.Context, c *client.Client, limit int) (identity.JoinToken, error) {
	code, err := identity.NewCode()
	if err != nil {
		return identity.JoinToken{}, err
	}
	file, err := identity.ReadRootKeyFile(f.root)
	if err != nil {
		return identity.JoinToken{}, err
	}
	root, err := identity.VerifyRoot(file.Certificate, file.Fleet)
	if err != nil {
		return identity.JoinToken{}, err
	}

	key := code.Key().Public()
	var result ssm.CreateActivationResult
	err = ops.CreateActivation.Call(ctx, c, ssm.CreateActivationRequest{
		RegistrationLimit: limit, PublicKey: key[:], Tags: []ssm.Tag{{Key: "env", Value: "dev"}},
	}, &result)
	if err != nil {
		return identity.JoinToken{}, err
	}

	id, err := fleet.ParseActivationID(result.ActivationId)
	return identity.JoinToken{Root: fleet.Sum(root[:]), Activation: id, Code: code, Addresses: f.cred.Addresses}, err
}

func (f *Fleet) join(ctx context.Context, i int, token identity.JoinToken) error {
	port, err := f.bindPort()
	if err != nil {
		return err
	}
	err = retry(ctx, func() error {
		_, err := enrollment.Join(ctx, enrollment.JoinOptions{
			DataDir: f.dataDir(i), Token: token, NodeName: nodeName(i), Advertise: port.addr(), Now: time.Now,
		})
		return err
	})
	if err != nil {
		return errors.Join(err, port.close())
	}

	n, err := f.start(ctx, i, port)
	if err != nil {
		return err
	}
	return f.waitReady(ctx, n)
}

// retry repeats an idempotent call while the quorum is unavailable, which is common when
// hundreds of nodes share one machine.
func retry(ctx context.Context, try func() error) error {
	for tries := 1; ; tries++ {
		err := try()
		if err == nil {
			return nil
		}
		kind := fleet.KindOf(err)
		temporary := kind == fleet.Unavailable || kind == fleet.NoQuorum
		if !temporary || tries == maxTries || ctx.Err() != nil {
			return err
		}
	}
}

// port is a TCP listener and a UDP socket bound to the same address.
type port struct {
	tcp net.Listener
	udp net.PacketConn
}

func (f *Fleet) bindPort() (*port, error) {
	tcp, udp, err := transport.Listen(net.JoinHostPort(f.opts.Address.String(), "0"))
	return &port{tcp, udp}, err
}

func (p *port) addr() string { return p.tcp.Addr().String() }

func (p *port) close() error { return errors.Join(p.tcp.Close(), p.udp.Close()) }
