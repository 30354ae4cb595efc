import js from '@eslint/js';

const parsesHTML = ['innerHTML', 'outerHTML', 'insertAdjacentHTML', 'setHTMLUnsafe'];

export default [js.configs.recommended, {
  rules: {
    'no-undef': 'off', // tsc checks this, and knows the browser's globals
    'eqeqeq': 'error',
    'prefer-const': 'error',
    'no-restricted-properties': ['error', ...parsesHTML.map((property) => ({ property, message: 'Names must stay text.' }))],
  },
}];
