package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"fleet/node/cli/cmdenv"
	"fleet/node/lib/testcheck"
)

// sdkScript starts a host in a loopback-only network namespace and queries it with the
// unmodified AWS CLI and boto3. The account "daemon" has a grant for /app; "nobody" has none.
const sdkScript = `
set -e
ip link set lo up
cd "$1"
export HOME=$1 FLEET_SOCKET=$1/d/fleet.sock FLEET_CREDENTIAL=$1/acme FLEET_ADDRESS=
fleet init --name acme --root-key root.key --credential acme --enroll-only --data-dir d --listen 127.0.0.1:7790 --node-name host1
fleet agent --data-dir d --listen 127.0.0.1:7790 2>agent.log & agent=$!
trap 'kill $agent; wait $agent' EXIT
until fleet status 2>&1 | grep -q 'reachable, last response'; do sleep 0.1; done
fleet param put /app/a=1 /app/b=2 /app/c=3 /app/d=4 /app/e=5 /app/f=6 /app/g=7 /app/h=8 /app/i=9 /app/db/url=postgres://db1 /other/x=1
printf s3cret | fleet param put /app/password --secret
fleet param grant /app/ --all --user daemon
printf fl4t | fleet param put flat --secret
fleet param grant put flat --all --user daemon

export AWS_ENDPOINT_URL_SSM=http://127.0.0.1:779 AWS_REGION=eu-north-1 AWS_DEFAULT_REGION=eu-north-1
export AWS_ACCESS_KEY_ID=fleet AWS_SECRET_ACCESS_KEY=fleet AWS_EC2_METADATA_DISABLED=true
as() { # the account, which may read the programs wherever they are
	account=$1
	shift
	setpriv --reuid $account --regid 65534 --clear-groups --inh-caps +dac_read_search --ambient-caps +dac_read_search "$@" 2>&1 || true
}
echo "== AWS CLI"
as daemon aws ssm get-parameter --name=/app/password --with-decryption --query=Parameter.Value --output=text
as daemon aws ssm get-parameters-by-path --path=/app --recursive '--query=length(Parameters)' --output=text
as daemon aws ssm describe-parameters --parameter-filters=Key=Path,Option=OneLevel,Values=/app '--query=length(Parameters)' --output=text
as daemon aws ssm get-parameter --name=/other/x --output=text
as nobody aws ssm get-parameter --name=/app/a --output=text
echo "== boto3"
as daemon python3 -c '
import boto3
c = boto3.client("ssm")
pages = list(c.get_paginator("get_parameters_by_path").paginate(Path="/app/", Recursive=True, WithDecryption=True))
all = {p["Name"]: p["Value"] for page in pages for p in page["Parameters"]}
print(len(pages), "pages", len(all), all["/app/db/url"], all["/app/password"])
print(c.get_parameter_history(Name="/app/a")["Parameters"][0]["LastModifiedDate"].year > 2000)
try: c.get_parameter(Name="/app/none")
except c.exceptions.ParameterNotFound: print("not found")
print(*[p["Value"] for p in c.get_parameters(Names=["flat", " /app/b", "/app/a"], WithDecryption=True)["Parameters"]])
try: c.get_parameters_by_path(Path="/app", NextToken="junk")
except c.exceptions.InvalidNextToken: print("invalid token")
try: c.get_parameters(Names=["/app/a", "/other/x"])
except c.exceptions.ClientError as e: print(e.response["Error"]["Code"], e.response["ResponseMetadata"]["HTTPStatusCode"])
'
`

// TestSDKs checks that unmodified SSM clients can read their host's parameters with dummy access keys.
func TestSDKs(t *testing.T) {
	testcheck.Long(t)
	if os.Getuid() != 0 {
		t.Skip("requires root to start a fleet in a network namespace")
	}
	for _, program := range []string{"aws", "python3", "setpriv", "unshare", "ip"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip(err)
		}
	}
	for _, needed := range [][]string{{"python3", "-c", "import boto3"}, {"unshare", "--net", "ip", "link", "set", "lo", "up"}} {
		if out, err := exec.Command(needed[0], needed[1:]...).CombinedOutput(); err != nil {
			t.Skipf("%s: %s", needed, out)
		}
	}
	t.Parallel()
	dir := shortDir(t)
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command("unshare", "--net", "bash", "-c", sdkScript, "sdk", dir).CombinedOutput()
	want := `== AWS CLI\ns3cret\n10\n1\n10\n\n?` +
		`.*\(AccessDeniedException\) when calling the GetParameter operation: User: daemon is not authorized to perform: ssm:GetParameter on resource: .*/other/x .*\n\n?` +
		`.*\(AccessDeniedException\) when calling the GetParameter operation: User: nobody is not authorized .*\n` +
		`== boto3\n2 pages 11 postgres://db1 s3cret\nTrue\nnot found\n1 2 fl4t\ninvalid token\nAccessDeniedException 400\n$`
	if err != nil || !regexp.MustCompile(want).Match(out) {
		t.Errorf("%v\n%s\nwant %s", err, out, want)
	}
}

// propagationDelay is how long hosts take to see a parameter change, according to docs/reference/param.md.
const propagationDelay = 100 * time.Millisecond

// TestApplicationStartsWithoutQuorum stops two of three voters. A program on a host with a
// grant must still start with its parameters, and their age must be reported.
func TestApplicationStartsWithoutQuorum(t *testing.T) {
	testcheck.Long(t)
	w, f := startFleet(t, 4, 3)
	for _, args := range [][]string{{"param", "put", "/app/url=http://db1"}, {"param", "grant", "/app", "--all"}} {
		if code := w.run(t, args...); code != cmdenv.ExitDone {
			t.Fatalf("%v: exit %d: %s", args, code, w.stderr.String())
		}
	}
	start := func(credential string) (string, error) {
		time.Sleep(propagationDelay)
		cmd := exec.Command("fleet", "param", "exec", "/app", "--", "sh", "-c", "echo $URL")
		cmd.Env = append(os.Environ(), "HOME="+t.TempDir(), "FLEET_CREDENTIAL="+credential, "FLEET_SOCKET="+filepath.Join(filepath.Dir(f.RootKeyFile()), "node04", "fleet.sock"))
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	if out, err := start(""); err != nil || out != "http://db1\n" {
		t.Fatalf("with all voters: %v, %s", err, out)
	}
	for _, n := range f.Nodes()[1:3] {
		if err := n.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	// Root on the host that ran init also has an operator credential.
	for _, credential := range []string{"", filepath.Join(filepath.Dir(f.RootKeyFile()), "operator.credential")} {
		if out, err := start(credential); err != nil || !regexp.MustCompile(`^no voter is reachable: these cached values are .* old\nhttp://db1\n$`).MatchString(out) {
			t.Errorf("with one of three voters and the credential %q: %v, %s", credential, err, out)
		}
	}
}
