// @ts-check
// The interfaces that are decoded without an ABI from the user. Errors of tokens are those of ERC-6093.

const METADATA = ["function name() view returns (string)", "function symbol() view returns (string)"];
const OPERATORS = [
  "function setApprovalForAll(address operator, bool approved)",
  "function isApprovedForAll(address owner, address operator) view returns (bool)",
  "function supportsInterface(bytes4 interfaceId) view returns (bool)",
  "event ApprovalForAll(address indexed owner, address indexed operator, bool approved)",
];

/** @param {string} prefix */
const invalidParties = (prefix) =>
  ["Sender", "Receiver", "Approver", prefix === "ERC20" ? "Spender" : "Operator"].map(
    (party) => `error ${prefix}Invalid${party}(address ${party.toLowerCase()})`,
  );

export const STANDARDS = {
  Solidity: ["error Error(string reason)", "error Panic(uint256 code)"],
  "ERC-1967": [
    "event Upgraded(address indexed implementation)",
    "event BeaconUpgraded(address indexed beacon)",
    "event AdminChanged(address previousAdmin, address newAdmin)",
  ],
  "ERC-20": [
    ...METADATA,
    "function decimals() view returns (uint8)",
    "function totalSupply() view returns (uint256)",
    "function balanceOf(address owner) view returns (uint256)",
    "function allowance(address owner, address spender) view returns (uint256)",
    "function transfer(address to, uint256 value) returns (bool)",
    "function transferFrom(address from, address to, uint256 value) returns (bool)",
    "function approve(address spender, uint256 value) returns (bool)",
    "function mint(address to, uint256 value)",
    "event Transfer(address indexed from, address indexed to, uint256 value)",
    "event Approval(address indexed owner, address indexed spender, uint256 value)",
    "error ERC20InsufficientBalance(address sender, uint256 balance, uint256 needed)",
    "error ERC20InsufficientAllowance(address spender, uint256 allowance, uint256 needed)",
    ...invalidParties("ERC20"),
  ],
  "ERC-721": [
    ...METADATA,
    ...OPERATORS,
    "function tokenURI(uint256 tokenId) view returns (string)",
    "function balanceOf(address owner) view returns (uint256)",
    "function ownerOf(uint256 tokenId) view returns (address)",
    "function getApproved(uint256 tokenId) view returns (address)",
    "function transferFrom(address from, address to, uint256 tokenId)",
    "function safeTransferFrom(address from, address to, uint256 tokenId)",
    "function safeTransferFrom(address from, address to, uint256 tokenId, bytes data)",
    "function approve(address approved, uint256 tokenId)",
    "function mint(address to, uint256 tokenId)",
    "function onERC721Received(address operator, address from, uint256 tokenId, bytes data) returns (bytes4)",
    "event Transfer(address indexed from, address indexed to, uint256 indexed tokenId)",
    "event Approval(address indexed owner, address indexed approved, uint256 indexed tokenId)",
    "error ERC721InvalidOwner(address owner)",
    "error ERC721NonexistentToken(uint256 tokenId)",
    "error ERC721IncorrectOwner(address sender, uint256 tokenId, address owner)",
    "error ERC721InsufficientApproval(address operator, uint256 tokenId)",
    ...invalidParties("ERC721"),
  ],
  "ERC-1155": [
    ...OPERATORS,
    "function uri(uint256 id) view returns (string)",
    "function balanceOf(address owner, uint256 id) view returns (uint256)",
    "function balanceOfBatch(address[] owners, uint256[] ids) view returns (uint256[])",
    "function safeTransferFrom(address from, address to, uint256 id, uint256 value, bytes data)",
    "function safeBatchTransferFrom(address from, address to, uint256[] ids, uint256[] values, bytes data)",
    "function onERC1155Received(address operator, address from, uint256 id, uint256 value, bytes data) returns (bytes4)",
    "function onERC1155BatchReceived(address operator, address from, uint256[] ids, uint256[] values, bytes data) returns (bytes4)",
    "event TransferSingle(address indexed operator, address indexed from, address indexed to, uint256 id, uint256 value)",
    "event TransferBatch(address indexed operator, address indexed from, address indexed to, uint256[] ids, uint256[] values)",
    "event URI(string value, uint256 indexed id)",
    "error ERC1155InsufficientBalance(address sender, uint256 balance, uint256 needed, uint256 tokenId)",
    "error ERC1155MissingApprovalForAll(address operator, address owner)",
    "error ERC1155InvalidArrayLength(uint256 idsLength, uint256 valuesLength)",
    ...invalidParties("ERC1155"),
  ],
};
