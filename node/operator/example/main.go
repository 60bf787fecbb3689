// This example runs a command on the web hosts, five at a time.
package main

import (
	"context"
	"fmt"
	"os"

	"fleet/node/fleet"
	"fleet/node/operator/credentials"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
)

func check[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func main() {
	ctx := context.Background()
	api := check(credentials.Connect(ctx, credentials.DefaultDir("", check(os.UserHomeDir())), ""))
	web := targets.Selector{Labels: []fleet.LabelFilter{{Key: "role", Values: []string{"web"}}}}
	command := check(run.Shell(run.Script{Text: "uname -r"}, run.Options{Concurrency: "5"}))
	for _, r := range check(command.Run(ctx, api, web)) {
		fmt.Printf("%s: %s\n%s", r.Name, r.Status, r.Stdout.Text)
	}
}
