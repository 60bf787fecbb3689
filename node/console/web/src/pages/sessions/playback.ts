import type { Terminal } from "@xterm/xterm";
import type { SessionsFrame } from "../../../api.gen";

const batchSize = 64 << 10;

/** Draws the screen of any moment of a recording. */
export class Playback {
  #drawn = 0; // frames
  #time = 0;
  #busy = false;

  constructor(
    private readonly terminal: Terminal,
    private readonly frames: readonly SessionsFrame[],
  ) {}

  /** The terminal parses asynchronously, so resets and resizes must wait for earlier output. */
  async show(time: number): Promise<void> {
    this.#time = time;
    if (this.#busy) return; // the running loop picks up the new time

    this.#busy = true;
    for (;;) {
      // Output cannot be undone, so seeking back replays from the start.
      const drawnUntil = this.frames[this.#drawn - 1]?.At ?? 0;
      if (drawnUntil > this.#time) {
        this.terminal.reset();
        this.#drawn = 0;
      }

      const text = this.#advance();
      if (!text) break;
      await new Promise<void>((parsed) => this.terminal.write(text, parsed));
    }
    this.#busy = false;
  }

  /** Applies the sizes that are due, and returns the output up to the next one. */
  #advance(): string {
    let text = "";
    while (text.length < batchSize) {
      const frame = this.frames[this.#drawn];
      if (!frame || frame.At > this.#time) break;
      if (frame.Columns && text) break; // the text so far must be drawn at the old size

      if (frame.Columns && frame.Rows) this.terminal.resize(frame.Columns, frame.Rows);
      text += frame.Text ?? "";
      this.#drawn++;
    }
    return text;
  }
}
