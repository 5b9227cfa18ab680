import { call } from "../../lib/api";
import { useNodes } from "../../lib/cluster";
import { duration } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { list, num, record, type Reply, text } from "../../lib/reply";
import { Card, Field, LinkButton, Loaded, Status } from "../../ui/basics";
import { confirmCommand, Form, openDialog, toast } from "../../ui/dialogs";
import { type Column, Table } from "../../ui/Table";

/** `passwords` holds the user's password rules: hashes, or nopass. */
interface User {
  name: string;
  passwords: string[];
  rules: string[];
}

function parseUser(line: Reply): User {
  const [, name = "", ...words] = text(line).split(" ");
  const isPassword = (word: string) => word.startsWith("#") || word === "nopass";
  return { name, passwords: words.filter(isPassword), rules: words.filter((word) => !isPassword(word)) };
}

function UserForm({ user, onDone }: { user?: User; onDone: () => void }) {
  async function save(field: (name: string) => string) {
    const name = user?.name ?? field("name").trim();
    if (!user && (await call("ACL", "GETUSER", name))) throw new Error("A user of this name exists already.");
    const passwords = field("password") ? [`>${field("password")}`] : (user?.passwords ?? []);
    // SETUSER only adds rules; after `reset` the user has exactly those of the form.
    await call("ACL", "SETUSER", name, "reset", ...passwords, ...(field("rules").match(/\S+/g) ?? []));
    toast(`User ${name} is saved`);
    onDone();
  }
  return (
    <Form action="Save" onSubmit={save}>
      {!user && <Field label="Name" name="name" required />}
      <Field
        label="Password"
        name="password"
        type="password"
        autoComplete="new-password"
        required={!user}
        placeholder={user && "unchanged"}
      />
      <Field label="Rules" name="rules" className="mono" defaultValue={user?.rules.join(" ") ?? "on ~* &* +@read +@connection +info"} />
      <p>on or off · ~pattern for keys · &amp;pattern for channels · +command, -command, +@category</p>
    </Form>
  );
}

export function Users() {
  const users = useQuery(async () =>
    list(await call("ACL", "LIST"))
      .filter((line) => text(line).startsWith("user "))
      .map(parseUser),
  );
  const edit = (user?: User) => openDialog(user ? `User ${user.name}` : "New user", <UserForm user={user} onDone={users.reload} />);
  const remove = ({ name }: User) =>
    confirmCommand("Delete this user", "Its connections are closed.", ["ACL", "DELUSER", name], users.reload);
  const save = () =>
    confirmCommand("Rewrite the ACL file", "The file named by aclfile gets the current users.", ["ACL", "SAVE"], () => toast("Saved"));
  const columns: Column<User>[] = [
    ["User", ({ name }) => <b>{name}</b>],
    [
      "Login",
      ({ rules, passwords }) =>
        rules.includes("off") || !passwords.length ? (
          <Status tone="bad">disabled</Status>
        ) : passwords.includes("nopass") ? (
          <Status tone="warn">without password</Status>
        ) : (
          <Status tone="ok">with password</Status>
        ),
    ],
    ["Rules", ({ rules }) => rules.join(" "), "mono wide"],
    [
      "",
      (user) => (
        <>
          {user.name !== "default" && <LinkButton onClick={() => remove(user)}>Delete</LinkButton>}
          <LinkButton onClick={() => edit(user)}>Edit</LinkButton>
        </>
      ),
      "right",
    ],
  ];
  return (
    <>
      <Card
        title="Users"
        actions={
          <>
            <button onClick={save}>Save to file</button>
            <button className="primary" onClick={() => edit()}>
              New user
            </button>
          </>
        }
      >
        <Loaded query={users}>{(rows) => <Table rows={rows} columns={columns} />}</Loaded>
      </Card>
      <Denials />
    </>
  );
}

function Denials() {
  const log = useNodes([["ACL", "LOG", 50]], 5000);
  return (
    <Card title="Denied" hint="ACL LOG">
      <Loaded query={log}>
        {({ answers }) => (
          <Table
            rows={answers.flatMap(({ value }) => list(value[0]).map(record)).sort((a, b) => num(a["age-seconds"]) - num(b["age-seconds"]))}
            empty="Nothing has been denied"
            columns={[
              ["User", (row) => text(row.username)],
              ["Reason", (row) => text(row.reason)],
              ["Object", (row) => text(row.object), "mono wide"],
              ["Times", (row) => text(row.count), "right"],
              ["Last", (row) => `${duration(num(row["age-seconds"]))} ago`, "right dim"],
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}
