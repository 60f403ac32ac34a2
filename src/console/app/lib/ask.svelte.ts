import { message } from './api';

/** Something that a user can do, as a dialog asks for it. */
export interface Action {
  /** For the button and the dialog: `Restart web`. */
  title: string;
  /** The button that confirms it: `Roll back`. */
  confirm: string;
  /** What happens then. */
  text?: string;
  /** The same for a shell. */
  command: (values: Values) => string;
  /** The permission that it needs. */
  needs: string;
  danger?: boolean;
  fields?: Field[];
  /** Lines that show what `run` would do; they come before it can be confirmed. */
  dryRun?: (values: Values) => Promise<string[]>;
  /** Whether the dry run starts as the dialog opens. */
  dryRunsAtOnce?: boolean;
  /** Answers what has been done. */
  run: (values: Values) => Promise<string | Credential>;
}

/** A result that the dialog shows once, to be copied. */
export interface Credential {
  text: string;
  secret: string;
}

export interface Field {
  name: string;
  label: string;
  value: string;
  /** A `number` is a count; a `value` can be any number. */
  kind?: 'text' | 'lines' | 'number' | 'value' | 'check' | 'choice';
  hint?: string;
  required?: boolean;
  /** Of a `choice`. */
  choices?: string[];
}

export type Values = Record<string, string>;

/** The dialog that is open, and what was said last. */
class Talk {
  asked = $state.raw<Action>();
  said = $state<string>();
  /** Counts the actions that have succeeded; pages without a live view then read again. */
  completed = $state(0);
  #timer?: ReturnType<typeof setTimeout>;

  ask(action: Action): void {
    this.asked = action;
  }

  /** Says something once, for a moment; it is also read aloud. */
  say(text: string): void {
    this.said = text;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => (this.said = undefined), 6_000);
  }

  /** Does something that needs no question, and says how it went. */
  async try(work: () => Promise<string>): Promise<void> {
    try {
      this.say(await work());
    } catch (error) {
      this.say(message(error));
    }
  }
}

export const talk = new Talk();
