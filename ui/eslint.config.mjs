import js from '@eslint/js';
import globals from 'globals';

export default [
  { ignores: ['**/vendor/codemirror.js'] },
  js.configs.recommended,
  { languageOptions: { globals: globals.browser }, rules: { 'no-control-regex': 'off' } },
];
