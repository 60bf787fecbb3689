package agentcmd

import (
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/credentials"
)

// signatureSuffix is appended to a file's name to name its detached signature.
const signatureSuffix = ".sig"

// signCommand and verifyCommand sign and verify files, mainly release checksums, with an
// operator's key. They work offline.
func signCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "sign", Usage: "sign a file with an operator's key", ArgsUsage: "FILE",
		Description: `Writes the signature FILE.sig, which contains the file's SHA-256 and the operator's
public key. No host is contacted. Check the signature with "fleet debug verify".

Example:
  fleet debug sign dist/SHA256SUMS

Exit codes: 0 success, 1 signing failed, 64 usage error`,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.Signature.Define("write the signature to `FILE` (default: the signed file's name plus .sig)"),
		}, cmdenv.ClientFlags()),
	}, cmdenv.OneArg, sign)
}

func verifyCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "verify", Usage: "verify an operator's signature on a file", ArgsUsage: "FILE",
		Description: `Checks that FILE.sig is a valid signature of FILE, made with --key or, by default,
with the key of your credential. No host is contacted.

Example:
  fleet debug verify SHA256SUMS --key ed25519:zH0...

Exit codes: 0 valid signature, 1 verification failed, 64 usage error`,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.Signature.Define("read the signature from `FILE` (default: the signed file's name plus .sig)"),
			opt.Key.Define("public `KEY` of the signer, as shown by \"fleet operator ls\" and \"fleet whoami\", or an OpenSSH public key or .pub file"),
		}, cmdenv.ClientFlags()),
	}, cmdenv.OneArg, verify)
}

func sign(env *cmdenv.Env, c *cli.Context) error {
	path := c.Args().First()
	cred, _, err := env.UnlockedCredential(c)
	if err != nil {
		return err
	}
	to := cmdenv.FirstOf(opt.Signature.Get(c), path+signatureSuffix)
	if err := credentials.SignFile(cred, path, to, env.Now()); err != nil {
		return err
	}
	fmt.Fprintf(env.Out, "%s  signed by %s, %s\n", to, cred.Operator, cred.Key.Public().Text())
	return nil
}

func verify(env *cmdenv.Env, c *cli.Context) error {
	path := c.Args().First()
	want, err := signer(env, c)
	if err != nil {
		return err
	}
	env.Sent = true // later errors concern the files and are not usage errors
	s, err := credentials.VerifyFile(want, path, cmdenv.FirstOf(opt.Signature.Get(c), path+signatureSuffix))
	if err != nil {
		return err
	}
	fmt.Fprintf(env.Out, "%s  signed by %s at %s\n", display.EscapeCell(path),
		s.Operator, time.Unix(s.Made, 0).UTC().Format(time.RFC3339))
	return nil
}

// signer returns the expected signer's key: --key, or else the key of the current credential.
func signer(env *cmdenv.Env, c *cli.Context) (fleet.PublicKey, error) {
	if text := opt.Key.Get(c); text != "" {
		return credentials.ParsePublicKey(text)
	}
	cred, _, err := env.Credential(c)
	if err != nil {
		return fleet.PublicKey{}, cmdenv.Usagef("no credential found, so the signer's key is unknown").WithHint("specify it with --key KEY")
	}
	return cred.Key.Public(), nil
}
