// @ts-check
// The login, by single sign-on, with the secret of a token, or with a bearer token. The same page appears afterwards.
import * as endpoints from '../endpoints.js';
import { html, nothing } from '../lit.js';
import { beginSignOn, finishSignOn, logIn, logInByMethod } from '../session.js';
import { setForm, state, update } from '../store.js';
import { field, form } from './controls.js';
import { note } from './states.js';

/** @param {string} Resource whether the visitor has no token, and needs one to read all of this resource */
export function needsLogin(Resource) {
  return !state.token && endpoints.authorize([{ Resource, Access: 'read' }]).value?.[0].Allow === false;
}

export function loginButton() {
  return html`<button class="primary" @click=${() => update({ dialog: { title: 'Log in', view: loginForm } })}>Log in</button>`;
}

/** Finishes a login at an OpenID provider, and offers the form again if it fails. */
export function returnFromProvider() {
  finishSignOn().catch(({ message }) =>
    update({ form: { login: { fault: message } }, dialog: { title: 'Log in', view: loginForm } }),
  );
}

export function loginForm() {
  const { secret = '', method = '', fault } = state.form.login ?? {};
  /** @param {Record<string, string>} fields */
  const set = (fields) => setForm({ login: { ...state.form.login, ...fields } });
  const submit = () =>
    (method ? logInByMethod(method, secret.trim()) : logIn(secret.trim())).catch((error) =>
      set({ fault: error.message }),
    );
  const signOnButton = ({ Name, DisplayName }) => {
    const begin = () => beginSignOn(Name).catch((error) => set({ fault: error.message }));
    return html`<p><button type="button" class="primary" @click=${begin}>Log in with ${DisplayName || Name}</button></p>`;
  };
  return form(
    submit,
    html`
    ${endpoints.providers().value?.map(signOnButton)}
    <div class="fields">
      <div class="grow">
        ${field(method ? 'Bearer token' : 'Secret ID of a token', secret, (secret) => set({ secret }), {
          type: 'password',
          required: true,
        })}
      </div>
      ${field('Auth method', method, (method) => set({ method }), { hint: 'none' })}
      <button class="primary">Log in</button>
    </div>
    <div role="alert">${fault ? note('failing', html`<p>The login failed: ${fault}</p>`) : nothing}</div>
    <p class="muted">The token stays in this tab until you close it or log out.
      The command <code>weft ui</code> opens the UI logged in.</p>`,
  );
}
