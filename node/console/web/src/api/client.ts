import type { Calls } from "../../api.gen";
import { post, token } from "./login";
import { disconnected, Problem } from "./problem";

export type Call = keyof Calls;
/** Fields that are left out have their Go zero values. */
export type Request<N extends Call> = Partial<Calls[N][0]>;
export type Result<N extends Call> = Calls[N][1];

/** Calls a route. It throws only Problem. */
export async function call<N extends Call>(name: N, request: Request<N>, signal?: AbortSignal): Promise<Result<N>> {
  try {
    const response = await post(name, token(), request, { signal });
    if (response.status === 413)
      throw Problem.of({
        Kind: "too large",
        Message: "The request is too large for the console or its proxy.",
        Hint: "Shorten the script or value.",
      });
    const body = await response.json();
    if (!response.ok) throw Problem.of(body);
    return body;
  } catch (e) {
    throw e instanceof Problem ? e : disconnected();
  }
}
