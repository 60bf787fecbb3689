// Starts and drives real fleet processes. Every host is this machine.
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { promisify } from "node:util";

const bin = resolve(import.meta.dirname, "../../../../bin");

/** A process whose output is collected. */
export class Program {
  out = "";
  err = "";
  readonly exited: Promise<unknown[]>;

  constructor(readonly child: ChildProcess) {
    child.stdout?.on("data", (b) => (this.out += b));
    child.stderr?.on("data", (b) => (this.err += b));
    this.exited = once(child, "close");
  }

  /** Waits for a pattern on stdout or stderr, and returns the match. */
  async wrote(pattern: RegExp): Promise<string> {
    for (const deadline = Date.now() + 120_000; ; await new Promise((r) => setTimeout(r, 20))) {
      const match = (this.out + this.err).match(pattern);
      if (match) return match[0];
      if (this.child.exitCode !== null || Date.now() > deadline) throw new Error(`no ${pattern} in:\n${this.out}${this.err}`);
    }
  }

  async stop(): Promise<void> {
    this.child.kill();
    await this.exited;
  }
}

/** An operator's shell. dir contains the fleet in fleet/, and is free for other files. */
export class Shell {
  constructor(
    readonly dir: string,
    private readonly credential = "",
  ) {}

  private args(script: string): [string, string[], { cwd: string; env: NodeJS.ProcessEnv }] {
    const prelude = `set -eo pipefail; [ ! -f fleet/env ] || . fleet/env; ${this.credential && `export FLEET_CREDENTIAL=${this.credential};`}`;
    const env = { PATH: `${bin}:${process.env.PATH}`, HOME: this.dir };
    return ["bash", ["-c", prelude + script], { cwd: this.dir, env }];
  }

  /** Runs a bash script and returns its stdout. It throws if a command fails. */
  async run(script: string): Promise<string> {
    const running = promisify(execFile)(...this.args(script));
    running.child.stdin?.end();
    return (await running).stdout;
  }

  start(command: string): Program {
    return new Program(spawn(...this.args(`exec ${command}`)));
  }

  /** Creates a role from the flags of "fleet role put", and an operator who has only that role. */
  async operator(name: string, role: string): Promise<Shell> {
    const file = join(mkdtempSync(join(this.dir, "operator-")), "key");
    await this.run(`fleet role put ${name} ${role}; fleet operator add ${name} --role ${name} --new ${file}`);
    return new Shell(this.dir, file);
  }

  /** Starts a console. */
  async console(flags = ""): Promise<{ program: Program; link: string; url: string }> {
    const program = this.start(`fleet console --print-link ${flags}`);
    const link = await program.wrote(/http:\S+#login=\w+(?=\n)/);
    return { program, link, url: new URL(link).origin };
  }
}

/** Starts "fleet dev" in a new directory. */
export async function startFleet(nodes: number, flags = ""): Promise<{ shell: Shell; stop(): Promise<void> }> {
  const shell = new Shell(mkdtempSync(join(tmpdir(), "fleet-e2e-")));
  const dev = shell.start(`fleet dev --nodes ${nodes} --dir fleet ${flags}`);
  const stop = async () => {
    await dev.stop();
    rmSync(shell.dir, { recursive: true });
  };
  await dev.wrote(/Ctrl-C here stops it/).catch(async (e) => {
    await stop();
    throw e;
  });
  return { shell, stop };
}
