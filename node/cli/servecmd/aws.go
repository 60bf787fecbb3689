package servecmd

import (
	"context"
	"log"
	"os"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/gateway"
	"fleet/node/gateway/accesskey"
	"fleet/node/gateway/awsrun"
	"fleet/node/gateway/awsservices"
	"fleet/node/operator/credentials"
)

// AWSCommand returns "fleet aws".
func AWSCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.CompleteFiles, "aws *")
	return env.Leaf(&cli.Command{
		Name: "aws", ArgsUsage: "-- PROGRAM [ARGUMENT...]", Category: cmdenv.CategoryDaily, Usage: "run the AWS CLI, an SDK script or Terraform against the fleet",
		Description: `Serves the API of AWS Systems Manager on 127.0.0.1 with your permissions, and runs
PROGRAM with that endpoint, a region and temporary keys in its environment.

Your own AWS setup is not used: PROGRAM gets neither your AWS files nor your AWS_*
variables, except those for the region, output and retries. Its proxy variables name a
local proxy, which blocks connections to AWS and passes on all others.

Requests for other services, such as IAM and S3, fail unless --service names their
endpoint. If that endpoint checks keys, add --service-keys.

Ctrl-C goes to PROGRAM, and the endpoint stays open until it exits. SIGTERM and SIGHUP
are passed on. For clients on other machines, see "fleet gateway".

Examples:
  fleet aws -- aws ssm describe-instance-information
  fleet aws -- tofu apply
  fleet aws --service iam,s3,sns=http://127.0.0.1:5000 -- tofu apply
  fleet aws --owner deploy -- python3 create-windows.py

Exit codes: 0 or any other code of PROGRAM, 128+N it was killed by signal N, 126 it
cannot be run, 127 it was not found, 1 failed, 3 no quorum, 4 permission denied,
64 usage error`,
		Flags: cmdenv.Flags(gatewayOwnerFlag(), []cli.Flag{
			requireDigestFlag(),
			opt.Service.Define("send requests for other AWS services to an endpoint, as `NAME[,NAME...]=URL`; repeatable"),
			opt.ServiceKeys.Define("give PROGRAM the keys in your AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, for those endpoints"),
		}, cmdenv.ClientFlags()),
	}, cmdenv.MinArgs(1), aws)
}

func gatewayOwnerFlag() []cli.Flag {
	return []cli.Flag{cmdenv.Opt.Owner.Define("make the service account `NAME` the owner of new windows, associations and runbooks")}
}

func requireDigestFlag() cli.Flag {
	return opt.RequireDigest.Define("reject approvals whose payload has no Digest")
}

func aws(env *cmdenv.Env, c *cli.Context) error {
	owner, err := cmdenv.OwnerOption(c)
	if err != nil {
		return err
	}
	services, err := awsservices.Parse(opt.Service.Get(c), os.Environ(), opt.ServiceKeys.Get(c))
	if err != nil {
		return cmdenv.Usagef("%s", err)
	}

	cred, path, opts, err := env.ClientOptions(c)
	if err != nil {
		return err
	}
	key := &accesskey.Key{Owner: string(owner), Connect: func(ctx context.Context) (*client.Client, error) {
		return credentials.Open(ctx, cred, path, opts, env.Say)
	}}

	cmd := awsrun.Command{Args: c.Args().Slice(), Env: os.Environ(), Stdin: env.In, Stdout: env.Out, Stderr: env.Err}
	if out, ok := env.Out.(*cmdenv.Results); ok {
		cmd.Stdout = out.W // unwrap stdout, so that the child can detect a terminal
	}
	code, err := awsrun.RunCommand(c.Context, cmd, key, gateway.Config{
		Dial:          env.Dial,
		Log:           log.New(env.Err, "warning: ", 0),
		RequireDigest: opt.RequireDigest.Get(c),
		Services:      services,
	})
	if code == 0 {
		return err
	}

	if code == awsrun.ExitNotFound && err != nil && isAWSService(cmd.Args[0]) {
		err = fleet.Errorf(fleet.NotFound, "%w", err).WithHint("%s", AWSHint(cmd.Args[0]))
	}
	env.Fail(err)
	return cmdenv.ExitError(code)
}

func isAWSService(word string) bool { return word == "ssm" || word == "sts" }

// AWSHint returns a hint with the correct "fleet aws" syntax for a command that starts with
// word. It omits the remaining arguments, which may be secret.
func AWSHint(word string) string {
	if isAWSService(word) {
		word = "aws " + word
	}
	return "use: fleet aws -- " + word + " ..."
}
