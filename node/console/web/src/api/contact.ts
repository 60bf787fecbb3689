import { Store } from "../store";

/**
 * How current the pages are:
 *
 *   live   a majority of the voters has answered in the last few seconds
 *   copy   there is no quorum, and reads return one voter's copy
 *   lost   nothing answers, so pages keep what they last read
 */
export type Contact = "live" | "copy" | "lost";

/** The frame keeps it current. */
export const contact = new Store<Contact>("live");
