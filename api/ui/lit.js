// The parts of lit-html that the UI uses. Templates escape all values, so what users write stays text.
export { html, nothing, render, svg } from './vendor/lit-html/lit-html.js';
export { keyed } from './vendor/lit-html/directives/keyed.js';
export { live } from './vendor/lit-html/directives/live.js';
