// This program is written against the Go client of release 0.2.0. Never change it.
// It stores a secret, reads it back, and runs a command on all hosts.
package main

import (
	"context"
	"fmt"
	"net"
	"os"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/secrets"
	"fleet/node/ssm"
	"fleet/node/transport"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func main() {
	ctx := context.Background()
	var dial transport.DialFunc = new(net.Dialer).DialContext
	options := client.Options{Dial: dial, KeepTrust: func(fleet.PublicKey, *identity.Trust) {}}
	api := must(client.Open(ctx, must(identity.LoadCredential(os.Getenv("FLEET_CREDENTIAL"))), options))
	defer api.Close()

	key := must(api.SecretKey(ctx))
	item := fleet.DefineItem{Name: "/released", Attributes: map[string]string{"Type": "SecureString", "Key": fmt.Sprint(key.N)}}
	must(api.Define(ctx, "Parameter", []client.Change{{DefineItem: item, Content: must(secrets.Seal(key, item.Name, []byte("value")))}}))
	fmt.Println(must(api.Secrets(ctx, []string{"/released:1"})))

	content, _, _ := document.Builtin("AWS-RunShellScript")
	var sent ssm.SendCommandResult
	must(0, api.Call(ctx, "SendCommand", ssm.SendCommandRequest{
		DocumentName: "AWS-RunShellScript", DocumentHash: fleet.Sum(content).String(), DocumentHashType: "Sha256",
		Targets: []ssm.Target{{Key: "InstanceIds", Values: []string{"*"}}}, Parameters: map[string][]string{"commands": {"echo hello"}},
	}, &sent))
	must(0, api.Watch(ctx, fleet.WatchCommandRequest{CommandId: fleet.CommandID(sent.Command.CommandId), Output: true}, func(ev fleet.WatchEvent) error {
		if i := ev.Invocation; i != nil && i.Final {
			fmt.Print(i.Name, " ", i.Status, " ", i.Stdout.Text)
		}
		return nil
	}))
}
