// Modal dialogs, forms that show their errors, and toasts.
import { type FormEvent, type ReactNode, useEffect, useRef, useState } from "react";
import { call } from "../lib/api";
import { type Command, formatCommand } from "../lib/commandLine";
import { clip, messageOf } from "../lib/format";
import { route } from "../lib/route";
import { Store, useStore } from "../lib/store";
import { Problem } from "./basics";

const dialog = new Store<{ title: string; content: ReactNode } | undefined>(undefined);
const toasts = new Store<{ message: string }[]>([]);

export const openDialog = (title: string, content: ReactNode) => dialog.set({ title, content });
export const closeDialog = () => dialog.set(undefined);
route.subscribe(closeDialog);

export function toast(message: string) {
  const entry = { message };
  toasts.set([...toasts.get().slice(-2), entry]);
  setTimeout(() => toasts.set(toasts.get().filter((other) => other !== entry)), 4000);
}

export const toastError = (error: unknown) => toast(messageOf(error));

export function Overlays() {
  const shown = useStore(dialog);
  const ref = useRef<HTMLDialogElement>(null);
  useEffect(() => {
    if (!shown) return ref.current?.close();
    ref.current?.showModal();
    ref.current?.querySelector<HTMLElement>("input, textarea:not([readonly])")?.focus();
  }, [shown]);
  return (
    <>
      <dialog ref={ref} aria-label={shown?.title} onCancel={closeDialog}>
        {shown && (
          <div key={shown.title}>
            <h2>{shown.title}</h2>
            {shown.content}
          </div>
        )}
      </dialog>
      <div className="toasts" role="status">
        {useStore(toasts).map(({ message }, i) => (
          <div key={i}>{message}</div>
        ))}
      </div>
    </>
  );
}

/** onSubmit returns this to keep the dialog open for a further step. */
export const KEEP_OPEN = Symbol();

interface FormProps {
  action: string;
  danger?: boolean;
  disabled?: boolean;
  children: ReactNode;
  /** Receives a function that reads the named inputs. A thrown error is shown in the form; on success, the enclosing dialog closes. */
  onSubmit: (value: (name: string) => string) => unknown;
}

export function Form({ action, danger, disabled, onSubmit, children }: FormProps) {
  const [state, setState] = useState<{ busy?: boolean; error?: string }>({});
  async function submit(event: FormEvent<HTMLFormElement>) {
    event.preventDefault();
    const data = new FormData(event.currentTarget);
    const around = dialog.get();
    setState({ busy: true });
    try {
      const outcome = await onSubmit((name) => String(data.get(name) ?? ""));
      setState({});
      if (dialog.get() === around && outcome !== KEEP_OPEN) closeDialog();
    } catch (error) {
      setState({ error: messageOf(error) });
    }
  }
  return (
    <form className="form" onSubmit={submit}>
      {children}
      {state.error && <Problem>{state.error}</Problem>}
      <div className="actions">
        <button type="button" className="cancel" onClick={closeDialog}>
          Cancel
        </button>
        <button className={danger ? "danger" : "primary"} disabled={disabled || state.busy}>
          {action}
        </button>
      </div>
    </form>
  );
}

/** Shows a command and runs it if the user agrees. The title's first word is used as the button's label. */
export function confirmCommand(
  title: string,
  consequence: string,
  command: Command,
  onDone: () => void,
  run = (words: Command): Promise<unknown> => call(...words),
) {
  openDialog(
    title,
    <Form danger action={title.replace(/ .*/, "")} onSubmit={() => run(command).then(onDone)}>
      <p>{consequence}</p>
      <code>{clip(formatCommand(command))}</code>
    </Form>,
  );
}
