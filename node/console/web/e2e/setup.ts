import { startFleet } from "./fleet";

/**
 * Starts the fleet that the specs share: node01 to node20, of which the first three are voters.
 * FLEET_E2E_DIR names the directory of one that is already running.
 */
export default async function setup(): Promise<() => Promise<void>> {
  if (process.env.FLEET_E2E_DIR) return async () => {};
  const { shell, stop } = await startFleet(20);
  process.env.FLEET_E2E_DIR = shell.dir;
  await shell
    .run(`
      fleet node label 'node[01-03]' role=control env=prod
      fleet node label 'node[04-15]' role=web env=prod
      fleet node label 'node[16-20]' role=db env=test
      fleet inventory collect --timeout 3m`)
    .catch(async (e) => {
      await stop();
      throw e;
    });
  return stop;
}
