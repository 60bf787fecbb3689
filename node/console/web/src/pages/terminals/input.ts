// Flow control for a terminal's input. The server confirms each message after it has processed it, and the page limits
// its unconfirmed messages. So a large paste waits in the browser, instead of filling the server's memory.

// How many messages may be unconfirmed, and the bytes in each. Both must match node/console/terminal.go.
const inputWindow = 32;
const messageSize = 32 << 10;

// The terminal answers some escape sequences by itself, such as a query for the cursor's position. Without these limits,
// a host that keeps sending them and never reads the answers could fill the browser's memory.
const maxBytes = 16 << 20;
const maxMessages = 10_000;

/** Holds input until the host is ready for it. */
export class InputQueue {
  #waiting: Uint8Array<ArrayBuffer>[] = [];
  #bytes = 0; // the total size of #waiting
  #unconfirmed = 0; // messages that were sent, and that the server has not confirmed

  constructor(private readonly send: (message: Uint8Array<ArrayBuffer>) => void) {}

  /** Queues input, and sends as much as the window allows. If the queue is full, it adds nothing and returns false. */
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

  /** Records that the server has confirmed one message, which makes room for the next. */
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
