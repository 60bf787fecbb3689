// See node/console/terminal.go for the protocol.
const inputWindow = 32;
const messageSize = 32 << 10;

// Output can ask the terminal for replies, so the queue needs limits even without a user.
const maxBytes = 16 << 20;
const maxMessages = 10_000;

/** Holds input until the host is ready for it. */
export class InputQueue {
  #waiting: Uint8Array<ArrayBuffer>[] = [];
  #bytes = 0;
  #unconfirmed = 0;

  constructor(private readonly send: (message: Uint8Array<ArrayBuffer>) => void) {}

  /** Takes all of the bytes, or none and returns false. */
  add(bytes: Uint8Array<ArrayBuffer>): boolean {
    if (this.#bytes + bytes.length > maxBytes) return false;
    if (this.#waiting.length >= maxMessages) return false;

    this.#bytes += bytes.length;
    for (let i = 0; i < bytes.length; i += messageSize) {
      this.#waiting.push(bytes.subarray(i, i + messageSize));
    }
    this.#flush();
    return true;
  }

  confirm(): void {
    this.#unconfirmed--;
    this.#flush();
  }

  #flush(): void {
    const room = inputWindow - this.#unconfirmed;
    const messages = this.#waiting.splice(0, room);
    for (const message of messages) {
      this.#unconfirmed++;
      this.#bytes -= message.length;
      this.send(message);
    }
  }
}
