// Starts the fleet of TestServeLargeFleet (node/systemtest/loopback), which says what is simulated.
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Shell } from "../e2e/fleet";

export interface Host {
  name: string;
  /** KEY=VALUE for each label, and offline=true or offline=false. */
  facts: string[];
}

export interface LargeFleet {
  shell: Shell;
  /** In the order of the host list. */
  hosts: Host[];
}

export async function withLargeFleet(size: number, use: (fleet: LargeFleet) => Promise<void>): Promise<void> {
  const shell = new Shell(mkdtempSync(join(tmpdir(), "fleet-bench-")));
  const voters = shell.start(`largefleet -test.run '^TestServeLargeFleet$' -large-fleet fleet -large-fleet-hosts ${size}`);
  try {
    for (const step of [/enrolled .*\n/, /stored .*\n/, /the fleet is ready\n/]) process.stdout.write(await voters.wrote(step));
    const lines = readFileSync(join(shell.dir, "fleet/hosts"), "utf8").trim().split("\n");
    const hosts = [...lines, "node01", "node02", "node03"].sort().map((line) => {
      const [name = "", ...facts] = line.split(" ");
      return { name, facts };
    });
    await use({ shell, hosts });
  } finally {
    await voters.stop();
    rmSync(shell.dir, { recursive: true });
  }
}
