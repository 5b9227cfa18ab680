import { request } from "../lib/api";
import { Field } from "../ui/basics";
import { Form } from "../ui/dialogs";

// Logging in and out both reload the page, so that no data of one user stays in memory for the next.
const logIn = (user: string, password: string) => request("POST", "session", { user, password }).then(() => location.reload());
export const logOut = () => request("DELETE", "session").then(() => location.reload());

export function LoginForm() {
  return (
    <Form action="Log in" onSubmit={(value) => logIn(value("user").trim() || "default", value("password"))}>
      <p>Use an ACL user of this node. The console can do what that user can.</p>
      <Field label="User" name="user" placeholder="default" autoComplete="username" autoFocus />
      <Field label="Password" name="password" type="password" autoComplete="current-password" />
    </Form>
  );
}
